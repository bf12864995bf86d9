# SPDX-License-Identifier: AGPL-3.0-or-later
"""Draws a fabric that is laid out: lines below, boxes above, faults marked and listed."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from typing import Any

from odyssey.cli.drawing.layout import (
    CELL_HEAD,
    HOST_HEAD,
    MACHINE_HEAD,
    MARGIN,
    MARK_HEIGHT,
    MARKS_IN_A_ROW,
    NAMED_NODES,
    NODE_HEIGHT,
    Group,
    PortKey,
    layout_of,
    machine_boxes,
)
from odyssey.cli.drawing.places import FRAME_HEAD, End, framed_layout, tray
from odyssey.cli.drawing.svg import Box, Svg, fitted
from odyssey.cli.fabricview import attached_word, machine_word, nodes_in, rate, share, state_of, up_word, use_word
from odyssey.cli.text import plural

Json = Mapping[str, Any]

#: Okabe and Ito's colours, which most people with colour blindness tell apart, without yellow and black.
COLOURS = ("#0072b2", "#e69f00", "#009e73", "#cc79a7", "#56b4e9", "#d55e00", "#7a5195", "#5c6b73")
BUSY_SHARE = 0.7
"""Of a link's speed, from which on its line is drawn as busy."""
QUIET_RATE = 1000
"""In bit/s; what is below is not written to a line."""
THINNEST, THICKEST = 1.6, 7.0
LISTED_ALARMS = 20
NEAR = 160.0
"""Up to so far below its beginning a line ends in the next row, and has nothing to go around."""

CSS = """
text{font-family:Inter,"Helvetica Neue",Helvetica,Arial,sans-serif;fill:#1f2a33}
.page{fill:#ffffff}.title{font-size:20px;font-weight:600}.sub{font-size:13px;fill:#5c6b73}
.switch{fill:#eef3f7;stroke:#5c7a93;stroke-width:1.5}.away{fill:#f6f6f6;stroke:#c0392b;stroke-dasharray:6 4}
.kept{fill:#fff6e0;stroke:#c98a00;stroke-dasharray:6 4}
.host{fill:#ffffff;stroke:#9fb0bd;stroke-width:1.2}.frame{fill:#fafbfc;stroke:#c6d0d8;stroke-width:1}
.site{fill:#f7f9fb;stroke:#5c7a93;stroke-width:2}.rack{fill:#ffffff;stroke:#9fb0bd;stroke-width:1.2}
.closed{fill:#fffaf0;stroke:#c98a00;stroke-dasharray:6 4}.wrong{stroke:#c0392b}
.machine{fill:#eef3f7;stroke:#c6d0d8}.absent{fill:#ffffff;stroke:#9fb0bd;stroke-dasharray:3 3}
.clear{stroke:#ffffff;stroke-width:4;paint-order:stroke}.strong{font-weight:600}.word{font-size:11px;fill:#8a6100;font-weight:600}
.border{fill:#f3eefb;stroke:#7a5195;stroke-width:1.5}
.name{font-size:14px;font-weight:600}.small{font-size:11px;fill:#5c6b73}.tiny{font-size:9px;fill:#5c6b73}
.node{font-size:11px}.mid{text-anchor:middle}.end{text-anchor:end}
.link{fill:none;stroke:#7b93a6}.busy{fill:none;stroke:#e08a00}.cut{fill:none;stroke:#c0392b;stroke-dasharray:5 4}
.unsure{fill:none;stroke:#b8c2ca;stroke-dasharray:2 3}
.up{fill:#2e7d4f}.down{fill:#c0392b}.unknown{fill:#95a1aa}.number{font-size:9px;fill:#ffffff;text-anchor:middle}
.track{fill:#d9e2e9}.used{fill:#3f78a8}.full{fill:#c0392b}
.label{fill:#ffffff;opacity:.88}.load{font-size:10px;fill:#41525f;text-anchor:middle}
.badge{fill:#c0392b}.notice{fill:#c98a00}.mark{font-size:11px;font-weight:700;fill:#ffffff;text-anchor:middle}
.dark{fill-opacity:.25;stroke-width:1.2;stroke-dasharray:2 2}.draining{fill-opacity:.5;stroke-width:1.2}
.standby{fill-opacity:0;stroke-width:1.2}
.good{font-size:13px;fill:#2e7d4f;font-weight:600}.bad{font-size:12px;fill:#c0392b}.odd{font-size:12px;fill:#8a6100}
"""


def draw(fabric: Json) -> str:
    """The picture of an answer of `fabric.show`."""
    return _Picture(fabric).text()


class _Picture:
    def __init__(self, fabric: Json) -> None:
        self._fabric = fabric
        self._layout = framed_layout(fabric) if fabric.get("places") else layout_of(fabric)
        self._lanes: dict[object, int] = {}
        self._alarms: list[Json] = fabric["alarms"]
        self._svg = Svg()
        self._labels: list[tuple[float, float, str]] = []
        self._nics: list[tuple[float, float, str]] = []
        self._ports: dict[PortKey, Json] = {
            (name, port["port"]): port for name, switch in fabric["switches"].items() for port in switch["ports"]
        }
        self._colours = {key: place % len(COLOURS) for place, key in enumerate(sorted(fabric["networks"]))}

    def text(self) -> str:
        height = self._layout.bottom + 36
        for place, box in self._layout.frames.items():
            self._frame(place, box)
        self._lines()
        for place, box in self._layout.frames.items():
            self._frame_name(place, box)
        self._boxes()
        height = self._legend(height)
        height = self._alarm_list(height)
        head, self._svg.shapes = self._svg.shapes, []
        self._svg.rect(Box(0, 0, self._layout.width, height), "page")
        self._title()
        self._svg.shapes += head
        colours = "".join(f".n{place}{{fill:{colour};stroke:{colour}}}" for place, colour in enumerate(COLOURS))
        return self._svg.document(self._layout.width, height, "Odyssey fabric", CSS + colours)

    def _title(self) -> None:
        nodes = sum(len(host["nodes"]) for host in self._fabric["hosts"].values())
        words = [
            plural(len(self._fabric["switches"]), "switch"), plural(len(self._fabric["hosts"]), "host"),
            plural(nodes, "node"), plural(len(self._fabric["borders"]), "border"),
        ]  # fmt: skip
        kinds = Counter(map(_kind, self._layout.frames))
        words[:0] = [plural(kinds[kind], kind) for kind in ("site", "rack") if kinds[kind]]
        if machines := sum(len(host.get("machines", ())) for host in self._fabric["hosts"].values()):
            words.insert(-2, plural(machines, "machine"))
        self._svg.text(MARGIN, 36, "Fabric", "title")
        self._svg.text(MARGIN, 56, ", ".join(words), "sub")

    # Sites and racks

    def _frame(self, place: str, box: Box) -> None:
        told, subject = self._fabric["places"][place], f"{_kind(place)}/{place}"
        wrong = any(alarm["subject"] == subject and _grave(alarm) for alarm in self._alarms)
        style = _kind(place) + (" closed" if use_word(told) else "") + (" wrong" if wrong else "")
        self._svg.rect(box, style, 12, f"{_kind(place)} {place.removeprefix('/')}: {told['reason']}")

    def _frame_name(self, place: str, box: Box) -> None:
        """Above the lines that cross it."""
        word = use_word(self._fabric["places"][place])
        size, style, room = (14, "name", box.width - 100) if "/" in place else (20, "title", box.width - 120)
        name = fitted(f"{_kind(place)} {place.split('/', 1)[-1]}", room, size)
        self._svg.text(box.x + 14, box.y + 8 + size, name, f"{style} clear")
        if word:
            self._svg.text(box.right - 16, box.y + 20, word, "word end clear")
        self._badge([f"{_kind(place)}/{place}"], box.right - 4, box.y + 4)

    # Lines

    def _lines(self) -> None:
        links = self._fabric["links"]
        if self._layout.trays:  # where lines share a lane, that which is down has to be seen
            links = sorted(links, key=lambda link: link["up"] is False)
        for link in links:
            self._trunk((link["a"]["switch"], link["a"]["port"]), (link["b"]["switch"], link["b"]["port"]), link["up"])
        for kind, boxes in (("hosts", self._layout.hosts), ("borders", self._layout.borders)):
            for name, box in boxes.items():
                ports = self._fabric[kind][name]["ports"]
                for place, port in enumerate(ports, start=1):
                    x = box.x + box.width * place / (len(ports) + 1)
                    self._cable((port["switch"], port["port"]), x, box, port.get("nic"))
        for group in self._layout.groups:
            self._bundles(group)
        for x, y, text in self._labels:
            width = len(text) * 5.4 + 8
            self._svg.rect(Box(x - width / 2, y - 8, width, 15), "label", 3)
            self._svg.text(x, y + 3.5, text, "load")

    def _trunk(self, a: PortKey, b: PortKey, up: bool | None) -> None:
        if a not in self._layout.ports or b not in self._layout.ports:
            return
        one, other = self._layout.ports[a], self._layout.ports[b]
        x1, y1, x2, y2 = one.box.middle, _centre(one.box), other.box.middle, _centre(other.box)
        load = self._load(a)
        title = f"{a[0]} port {a[1]} to {b[0]} port {b[1]}: {up_word(up)}"
        path = f"M{x1:.1f},{y1:.1f} L{x2:.1f},{y2:.1f}"
        if self._layout.trays and one.side in ("top", "bottom"):
            lane = next((key[0] for key, end in ((a, one), (b, other)) if end.side == "bottom"), a)
            path = self._tray(self._end(a), self._end(b), lane)
        elif one.side == other.side == "top":  # over the switches between them
            lift = min(y1, y2) - 46
            path = f"M{x1:.1f},{y1:.1f} C{x1:.1f},{lift:.1f} {x2:.1f},{lift:.1f} {x2:.1f},{y2:.1f}"
        elif {one.side, other.side} == {"top", "bottom"}:
            path = _curve(x1, y1, x2, y2)
        self._svg.curve(path, self._line_style(up, load), title, _thickness(load))
        if one.side in ("left", "right"):
            self._label((x1 + x2) / 2, (y1 + y2) / 2, a, up)
        else:
            key, end = (a, one) if one.side == "top" else (b, other)
            self._label(end.box.middle, end.box.y - 14 - 17 * (self._place_at_top(key) % 3), a, up)

    def _end(self, key: PortKey) -> End:
        place, switch = self._layout.ports[key], self._layout.switches[key[0]]
        free = switch.y - FRAME_HEAD - 10 if place.side == "top" else switch.bottom + 30
        return End(place.box.middle, _centre(place.box), free - _centre(place.box))

    def _tray(self, a: End, b: End, lane: object) -> str:
        """Lines share a `lane` if they come from the same switch above."""
        return tray(self._layout, a, b, self._lanes.setdefault(lane, len(self._lanes)))

    def _place_at_top(self, key: PortKey) -> int:
        """The place of a port among those at the top of its switch: the labels of neighbours must not overlap."""
        numbers = [one for (name, one), place in self._layout.ports.items() if name == key[0] and place.side == "top"]
        return numbers.index(key[1])

    def _cable(self, key: PortKey, x: float, box: Box, nic: str | None) -> None:
        place = self._layout.ports.get(key)
        if place is None:
            return
        above = box.y > place.box.y
        y = box.y if above else box.bottom
        port, load = self._ports[key], self._load(key)
        title = f"{key[0]} port {key[1]} ({port.get('name') or '-'}) to {attached_word(port['attached'])}"
        title = f"{title}: {up_word(port['up'])}"
        path = _curve(place.box.middle, _centre(place.box), x, y)
        if self._layout.trays and not 0 < place.box.y - y < NEAR:
            path = self._tray(self._end(key), End(x, y, 70), key)  # as far down as a spine beside the border
        self._svg.curve(path, self._line_style(port["up"], load), title, _thickness(load))
        if nic:
            self._nics.append((x, y + 11 if above else y - 4, nic))
        self._label(x, y - 14 if above else y + 16, key, port["up"])

    def _bundles(self, group: Group) -> None:
        """One line from each switch to a group of hosts."""
        for place, switch in enumerate(group.homes, start=1):
            keys = [
                (port["switch"], port["port"])
                for name in group.hosts
                for port in self._fabric["hosts"][name]["ports"]
                if port["switch"] == switch
            ]
            down = sum(self._ports[key]["up"] is False for key in keys)
            known = all(self._ports[key]["up"] is not None for key in keys)
            box = self._layout.switches[switch]
            x = group.frame.x + group.frame.width * place / (len(group.homes) + 1)
            style = "unsure" if not known else "cut" if down == len(keys) else "link"
            path = _curve(box.middle, box.bottom, x, group.frame.y)
            if self._layout.trays and not 0 < group.frame.y - box.bottom < NEAR:
                path = self._tray(End(box.middle, box.bottom, 20), End(x, group.frame.y, -10), switch)
            self._svg.curve(path, style, f"{switch}: {plural(len(keys), 'port')}, {down} down", 3.0)

    def _load(self, key: PortKey) -> float | None:
        """Load of a port in the busier direction, as a part of its speed."""
        port = self._ports.get(key)
        if port is None or port.get("rxRate") is None or not port.get("speed"):
            return None
        return float(max(port["rxRate"], port["txRate"]) / (port["speed"] * 1000))

    def _label(self, x: float, y: float, key: PortKey, up: bool | None) -> None:
        """Note the rate of a port for its line, if it is worth a word."""
        port = self._ports.get(key, {})
        fastest = max(port.get("rxRate") or 0, port.get("txRate") or 0)
        if up and fastest >= QUIET_RATE:
            self._labels.append((x, y, rate(fastest)))

    @staticmethod
    def _line_style(up: bool | None, load: float | None) -> str:
        if up is None:
            return "unsure"
        return "cut" if not up else "busy" if load is not None and load >= BUSY_SHARE else "link"

    # Boxes

    def _boxes(self) -> None:
        for name, box in self._layout.switches.items():
            self._switch(name, box, self._fabric["switches"][name])
        for key, place in self._layout.ports.items():
            port = self._ports[key]
            state = up_word(port["up"])
            self._svg.rect(place.box, state.lower(), 3, f"{key[0]} port {key[1]}: {state}")
            self._svg.text(place.box.middle, place.box.y + 11.5, str(key[1]), "number")
            self._badge([f"port/{key[0]}:{key[1]}"], place.box.right, place.box.y, small=True)
        for name, box in self._layout.hosts.items():
            self._host(name, box, self._fabric["hosts"][name])
        for group in self._layout.groups:
            self._group(group)
        for name, box in self._layout.borders.items():
            self._svg.rect(box, "border", 8)
            self._svg.text(box.x + 12, box.y + 28, fitted(name, box.width - 24, 14), "name")
            self._svg.text(box.x + 12, box.y + 46, f"border, {self._fabric['borders'][name]['prefix']}", "small")

        for x, y, nic in self._nics:
            self._svg.text(x, y, nic, "tiny mid")

    def _switch(self, name: str, box: Box, switch: Json) -> None:
        style = "switch" if switch.get("connected") else "switch away"
        if switch.get("connected") and switch.get("maintenance"):
            style = "switch kept"
        self._svg.rect(box, style, 8)
        self._svg.text(box.x + 20, box.y + 32, fitted(name, box.width - 130, 14), "name")
        self._svg.text(box.right - 20, box.y + 32, str(switch["profile"]), "small end")
        role = f", {switch['role']}" if switch.get("role") else ""
        self._svg.text(box.x + 20, box.y + 49, f"{state_of(switch)}{role}", "small")
        entries, capacity = switch.get("entries") or 0, switch.get("capacity") or 0
        track = Box(box.x + 20, box.y + 58, box.width - 40, 7)
        part = min(1.0, entries / capacity) if capacity else 0.0
        self._svg.rect(track, "track", 3.5)
        if entries:
            used = Box(track.x, track.y, max(3.0, track.width * part), track.height)
            self._svg.rect(used, "full" if part >= 0.9 else "used", 3.5)
        text = f"{entries} of {capacity} entries, {share(entries, capacity)}"
        self._svg.text(box.x + 20, box.y + 81, text, "small")
        self._badge([f"switch/{name}"], box.right - 4, box.y + 4)

    def _host(self, name: str, box: Box, host: Json) -> None:
        self._svg.rect(box, "host", 8)
        self._svg.text(box.x + 12, box.y + 32, fitted(name, box.width - 80, 14), "name")
        self._svg.text(box.right - 12, box.y + 32, plural(len(host["nodes"]), "node"), "small end")
        self._named(box.x + 12, box.y + HOST_HEAD, box.width - 40, nodes_in(host))
        for machine, inner in machine_boxes(host, box, None).items():
            self._machine(machine, inner, host, 8)
            self._named(inner.x + 8, inner.y + MACHINE_HEAD + 2, box.width - 40, nodes_in(host, machine))
        self._badge(_on_host(name, host), box.right - 4, box.y + 4)

    def _machine(self, name: str, box: Box, host: Json, inset: float) -> None:
        machine = host["machines"][name]
        word, style = machine_word(machine), "machine" if machine["connected"] else "machine absent"
        self._svg.rect(box, style, 4, f"{name}, a machine of pool {machine['pool']}")
        self._svg.text(box.x + inset, box.y + 14, fitted(name, box.width - 14 - 7 * len(word), 11), "node strong")
        if word:
            self._svg.text(box.right - 8, box.y + 14, word, "word end")
        subjects = {f"host/{name}", *(f"node/{node['node']}" for node in nodes_in(host, name))}
        self._badge(subjects, box.right - 1, box.y + 2, small=True)

    def _named(self, x: float, y: float, width: float, nodes: list[Json]) -> None:
        """A line for each node; of many, for each network."""
        lines = [(one, one["node"] + ("" if one["phase"] == "admitted" else f" ({one['phase']})")) for one in nodes]
        if len(nodes) > NAMED_NODES:
            counts = sorted(Counter(node["network"] for node in nodes).items())
            lines = [({"network": key, "phase": "admitted"}, f"{key}  {count}") for key, count in counts]
        for place, (node, words) in enumerate(lines):
            self._chip(x, y + place * NODE_HEIGHT, node)
            self._svg.text(x + 16, y + place * NODE_HEIGHT + 9.5, fitted(words, width, 11), "node")

    def _chip(self, x: float, y: float, node: Json, size: float = 10.0) -> None:
        colour = self._colours.get(node["network"], 7)
        phase = "" if node["phase"] == "admitted" else f" {node['phase']}"
        title = f"{node.get('node', node['network'])}: {node['phase']}"
        self._svg.rect(Box(x, y, size, size), f"n{colour}{phase}", 2.5, title)

    def _group(self, group: Group) -> None:
        self._svg.rect(group.frame, "frame", 8)
        text = f"{plural(len(group.hosts), 'host')} on {', '.join(group.homes)}"
        self._svg.text(group.frame.x + 12, group.frame.y + 22, fitted(text, group.frame.width - 24, 14), "name")
        for name, cell in group.cells.items():
            host = self._fabric["hosts"][name]
            self._svg.rect(cell, "host", 5)
            self._svg.text(cell.x + 8, cell.y + 17, fitted(name, cell.width - 60, 11), "node")
            for place, port in enumerate(host["ports"]):
                state = up_word(self._ports[port["switch"], port["port"]]["up"]).lower()
                glyph = Box(cell.right - 8 - (len(host["ports"]) - place) * 17, cell.y + 8, 14, 10)
                self._svg.rect(glyph, state, 2, f"{port['switch']} port {port['port']}")
            self._marks(cell.x + 8, cell.y + CELL_HEAD, nodes_in(host))
            for machine, box in machine_boxes(host, cell, self._layout.mark_lines).items():
                self._machine(machine, box, host, 4)
                self._marks(box.x + 4, box.y + MACHINE_HEAD - 1, nodes_in(host, machine))
            self._badge(_on_host(name, host), cell.right - 2, cell.y + 2, small=True)

    def _marks(self, x: float, y: float, nodes: list[Json]) -> None:
        """A mark for each node, as many as fit in the lines of a cell; the rest is counted."""
        across, lines = MARKS_IN_A_ROW, self._layout.mark_lines
        shown = nodes if len(nodes) <= lines * across else nodes[: lines * across - 3]
        for place, node in enumerate(shown):
            self._chip(x + place % across * 11, y + place // across * MARK_HEIGHT, node, 8.0)
        if len(shown) < len(nodes):
            self._svg.text(x + across * 11 + 2, y + lines * MARK_HEIGHT - 4, f"+{len(nodes) - len(shown)}", "tiny end")

    def _badge(self, subjects: Collection[str], x: float, y: float, *, small: bool = False) -> None:
        here = [alarm for alarm in self._alarms if alarm["subject"] in subjects]
        if not here:
            return
        radius = 6.0 if small else 9.0
        self._svg.circle(x, y, radius, "badge" if any(_grave(alarm) for alarm in here) else "notice")
        self._svg.text(x, y + radius * 0.43, "!", "mark")

    # Below

    def _legend(self, top: float) -> float:
        x, y = MARGIN, top
        for key, network in sorted(self._fabric["networks"].items()):
            text = key if network.get("vlan") is None else f"{key} (VLAN {network['vlan']})"
            width = len(text) * 6.2 + 40
            if x + width > self._layout.width - MARGIN:
                x, y = MARGIN, y + 20
            self._chip(x, y - 9, {"network": key, "phase": "admitted"})
            self._svg.text(x + 16, y, text, "node")
            x += width
        phases = {node["phase"] for host in self._fabric["hosts"].values() for node in host["nodes"]}
        for phase in ("dark", "standby", "draining"):
            if phase in phases:
                self._svg.rect(Box(x, y - 9, 10, 10), f"n7 {phase}", 2.5)
                self._svg.text(x + 16, y, phase, "small")
                x += 80
        return y + (20 if self._fabric["networks"] else 0)

    def _alarm_list(self, top: float) -> float:
        y = top + 14
        if not self._alarms:
            self._svg.text(MARGIN, y, "Nothing is wrong", "good")
            return y + 24
        self._svg.text(MARGIN, y, "Wrong now", "name")
        width = self._layout.width - 2 * MARGIN - 16
        for alarm in self._alarms[:LISTED_ALARMS]:
            y += 19
            grave = _grave(alarm)
            self._svg.circle(MARGIN + 5, y - 4, 5, "badge" if grave else "notice")
            self._svg.text(MARGIN + 16, y, fitted(alarm["text"], width, 12), "bad" if grave else "odd")
        if len(self._alarms) > LISTED_ALARMS:
            y += 19
            self._svg.text(MARGIN + 16, y, f"and {len(self._alarms) - LISTED_ALARMS} more: odysseyctl status", "small")
        return y + 24


def _on_host(name: str, host: Json) -> set[str]:
    """Subjects of the alarms that are marked at a host: its own, and those of its cards and its own nodes."""
    nics = {f"nic/{name}:{port.get('nic')}" for port in host["ports"]}
    return {f"host/{name}", *nics, *(f"node/{node['node']}" for node in nodes_in(host))}


def _kind(place: str) -> str:
    return "rack" if "/" in place else "site"


def _grave(alarm: Json) -> bool:
    return bool(alarm["severity"] != "minor")


def _centre(box: Box) -> float:
    return box.y + box.height / 2


def _curve(x1: float, y1: float, x2: float, y2: float) -> str:
    """A line that leaves and arrives vertically."""
    half = (y1 + y2) / 2
    return f"M{x1:.1f},{y1:.1f} C{x1:.1f},{half:.1f} {x2:.1f},{half:.1f} {x2:.1f},{y2:.1f}"


def _thickness(load: float | None) -> float:
    return THINNEST + (THICKEST - THINNEST) * min(1.0, load or 0.0)
