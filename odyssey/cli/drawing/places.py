# SPDX-License-Identifier: AGPL-3.0-or-later
"""The layout of a fabric with sites or racks: each is a frame around what its labels put there.

A frame has rows: borders and spines, then racks, and beside those the switches and hosts that stand in no rack. Each
part is laid out by itself, from 0, 0, and then put into the next larger one.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from odyssey.cli.drawing.layout import (
    BORDER_HEIGHT,
    HEAD,
    HOST_GAP,
    HOST_WIDTH,
    LEAST_WIDTH,
    MARGIN,
    SINGLE_HOSTS,
    Json,
    Layout,
    by_homes,
    natural,
)
from odyssey.cli.drawing.svg import Box

FRAME_HEAD = 62.0
"""Above the switches of a frame: room for its name, and for the rates of their links."""
RACK_PAD, SITE_PAD = 14.0, 36.0
GAP, SWITCH_GAP, LINKED_GAP, HOSTS_GAP = 46.0, 62.0, 110.0, 76.0
WIDEST_ROW = 1900.0
"""With many hosts, a row goes on in the next where it would be wider than three racks, and than a screen."""
MARK_LINES = 8
LANES, LANE = 4, 6.0


@dataclass(frozen=True, slots=True)
class _Card:
    """Switches of one place that share hosts of that place, and those hosts."""

    switches: tuple[str, ...]
    hosts: tuple[str, ...]


def framed_layout(fabric: Json) -> Layout:
    """Place everything."""
    return _Framer(fabric).place()


def _place_of(thing: Json) -> str:
    return str(thing.get("rack") or thing.get("site") or "")


class _Framer:
    def __init__(self, fabric: Json) -> None:
        self._fabric = fabric
        self._single = len(fabric["hosts"]) <= SINGLE_HOSTS
        self._leaves = {port["switch"] for host in fabric["hosts"].values() for port in host["ports"]}
        self._cards = {place: self._cards_of(place) for place in ("", *fabric["places"])}
        self._carded = {name for cards in self._cards.values() for card in cards for name in card.switches}

    def place(self) -> Layout:
        whole, made = self._content(""), Layout(mark_lines=MARK_LINES, trays=not self._single)
        made.width = max(whole.width + 2 * MARGIN, LEAST_WIDTH)
        made.take(whole, (made.width - whole.width) / 2, HEAD + LANES * LANE * made.trays)
        return made

    def _outer(self, place: str) -> str:
        """The site of a rack; of all else the whole picture, which has no name. A label may have a slash, too."""
        site = place.partition("/")[0]
        return site if site != place and site in self._fabric["places"] else ""

    def _in(self, kind: str, place: str) -> list[str]:
        return sorted((name for name, one in self._fabric[kind].items() if _place_of(one) == place), key=natural)

    def _cards_of(self, place: str) -> list[_Card]:
        here, cards = set(self._in("switches", place)), list[_Card]()
        for host in self._in("hosts", place):
            homes = here.intersection(port["switch"] for port in self._fabric["hosts"][host]["ports"])
            joined = [card for card in cards if homes.intersection(card.switches) or not (homes or card.switches)]
            switches = sorted(homes.union(*(card.switches for card in joined)), key=natural)
            hosts = (*(name for card in joined for name in card.hosts), host)
            cards = [*(card for card in cards if card not in joined), _Card(tuple(switches), hosts)]
        return sorted(cards, key=lambda card: natural((*card.switches, *card.hosts)[0]))

    def _content(self, place: str) -> Layout:
        """All of a place, without its frame."""
        free = [name for name in self._in("switches", place) if name not in self._carded]
        spines, leaves = ([name for name in free if (name in self._leaves) is leaf] for leaf in (False, True))
        named = sorted(self._fabric["places"], key=natural)
        inner = [self._framed(one) for one in named if self._outer(one) == place]
        above, beside = self._borders(place)
        upper = [*beside, self._switches(spines), *(one for one in inner if one.hosts_top is None)]
        lower = [*(one for one in inner if one.hosts_top is not None), *map(self._card, self._cards[place])]
        rows = [self._row(above, GAP), self._row(upper, GAP), self._switches(leaves)]
        if any(row.width for row in rows):  # what stands in no rack needs the same room above it
            lower = [one if one.frames else _padded(one, FRAME_HEAD, 0) for one in lower]
        return _column([_column(rows, FRAME_HEAD + GAP), self._row(lower, GAP)], HOSTS_GAP)

    def _framed(self, place: str) -> Layout:
        content = self._content(place)
        head = FRAME_HEAD if "/" in place or not self._single else FRAME_HEAD + 22  # arcs pass below a site's name
        head = GAP if any(box.y == 0 for box in content.frames.values()) else head
        made = _padded(content, head, RACK_PAD if "/" in place else SITE_PAD)
        made.frames = {place: Box(0, 0, made.width, made.bottom), **made.frames}
        return made

    def _borders(self, place: str) -> tuple[list[Layout], list[Layout]]:
        """Those that stand above the spines, because they hang on one, and the others. None stands in a rack."""
        above, beside = list[Layout](), list[Layout]()
        for name, border in self._fabric["borders"].items():
            homes = {port["switch"] for port in border["ports"]}
            sites = {self._fabric["switches"][home].get("site", "") for home in homes}
            if place == (sites.pop() if len(sites) == 1 else ""):
                box = Box(0, 0, HOST_WIDTH, BORDER_HEIGHT)
                made = Layout(borders={name: box}, width=box.right, bottom=box.bottom)
                (beside if homes <= self._carded else above).append(made)
        return above, beside

    def _card(self, card: _Card) -> Layout:
        hosts, parts = {name: self._fabric["hosts"][name] for name in sorted(card.hosts, key=natural)}, []
        for homes, names in by_homes(hosts).items():
            if self._single:
                parts += [Layout().with_host(name, hosts[name], 0, 0) for name in names]
            else:
                parts.append(Layout(mark_lines=MARK_LINES).with_group(homes, {one: hosts[one] for one in names}, 0, 0))
        return _column([self._switches(card.switches), self._row(parts, HOST_GAP)], HOSTS_GAP)

    def _switches(self, names: Sequence[str]) -> Layout:
        """A row, in which neighbours are linked side by side unless it may go on in the next."""
        row, parts, linked = names if self._single or len(names) <= 2 else (), [], False
        for name in names:
            sides: dict[str, list[int]] = {"top": [], "bottom": [], "left": [], "right": []}
            for port in self._fabric["switches"][name]["ports"]:
                sides[self._side(name, port["attached"], row)].append(port["port"])
            parts.append(Layout().with_switch(name, sides, 0, 0))
            linked |= bool(sides["right"])
        return self._row(parts, LINKED_GAP if linked else SWITCH_GAP)

    def _side(self, switch: str, attached: Json, row: Sequence[str]) -> str:
        if attached["kind"] != "switch":
            return "top" if attached["kind"] == "border" else "bottom"
        other = attached["name"]
        if other in row and abs(distance := row.index(other) - row.index(switch)) == 1:
            return "right" if distance == 1 else "left"
        return "bottom" if self._depth(switch) < self._depth(other) else "top"

    def _depth(self, switch: str) -> tuple[bool, bool, bool]:
        """The further down a switch stands in the picture, the more."""
        carded = switch in self._carded
        return carded, carded or "site" in self._fabric["switches"][switch], switch in self._leaves

    def _row(self, parts: Iterable[Layout], gap: float) -> Layout:
        lines, made = list[list[Layout]](), Layout()
        for part in (part for part in parts if part.width):
            if not lines or (sum(one.width + gap for one in lines[-1]) + part.width > WIDEST_ROW and not self._single):
                lines.append([])
            lines[-1].append(part)
        for line in lines:
            below = GAP if line[0].hosts_top is not None else FRAME_HEAD + GAP
            made.take(_levelled(line, gap), 0, made.bottom + below if made.width else 0)
        return made


def _levelled(parts: Sequence[Layout], gap: float) -> Layout:
    """Side by side, with frames of one height and hosts on one level: so each cable comes from above."""
    tops = [part.hosts_top or 0 for part in parts]
    made, height = Layout(), max(one.bottom - top for one, top in zip(parts, tops, strict=True)) + max(tops)
    for part, top in zip(parts, tops, strict=True):
        x = made.width + gap if made.width else 0
        made.take(part, x, max(tops) - top)
        if outermost := next(iter(part.frames), None):
            made.frames[outermost] = Box(x, 0, part.width, height)
    return made


def _column(parts: Sequence[Layout], gap: float) -> Layout:
    made, width = Layout(), max(part.width for part in parts)
    for part in (part for part in parts if part.width):
        made.take(part, (width - part.width) / 2, made.bottom + gap if made.width else 0)
    return made


def _padded(content: Layout, head: float, pad: float) -> Layout:
    made = Layout(width=content.width + 2 * pad, bottom=head + content.bottom + min(pad, RACK_PAD))
    made.take(content, pad, head)
    return made


@dataclass(frozen=True, slots=True)
class End:
    """Where a line ends, and how far above (below 0) or below that there is room to go sideways."""

    x: float
    y: float
    room: float


def tray(layout: Layout, a: End, b: End, lane: int) -> str:
    """A line that goes around racks: between their rows, and up the left of its site or the right of the picture."""
    aside = lane % LANES * LANE
    one, other = (end.y + end.room + (aside if end.room > 0 else -aside) for end in (a, b))
    if abs(one - other) < HOSTS_GAP:
        return f"M{a.x:.1f},{a.y:.1f} V{one if a.y > b.y else other:.1f} H{b.x:.1f} V{b.y:.1f}"
    sites = (box for name, box in layout.frames.items() if "/" not in name)
    shared = next((box for box in sites if box.holds(a.x, a.y) and box.holds(b.x, b.y)), None)
    riser = (layout.width - MARGIN if shared is None else shared.x) + 9 + aside
    return f"M{a.x:.1f},{a.y:.1f} V{one:.1f} H{riser:.1f} V{other:.1f} H{b.x:.1f} V{b.y:.1f}"
