# SPDX-License-Identifier: AGPL-3.0-or-later
"""A small SVG of curves over fleets, both axes logarithmic, or over time."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from html import escape

WIDTH, HEIGHT = 760, 420
LEFT, RIGHT, TOP, BOTTOM = 70, 220, 30, 50
COLOURS = ("#1b6ca8", "#c0392b", "#2e8b57", "#8e5ea2", "#b8860b", "#555555")

Curve = Sequence[tuple[float, float]]


def growth(curves: Mapping[str, Curve], title: str, below: str) -> str:
    """The SVG of the curves; points that are not above 0 are left out."""
    kept = {name: [(x, y) for x, y in points if x > 0 and y > 0] for name, points in curves.items()}
    xs = [x for points in kept.values() for x, _ in points]
    ys = [y for points in kept.values() for _, y in points]
    return _draw(kept, title, below, (_Axis(xs, LEFT, WIDTH - RIGHT), _Axis(ys, HEIGHT - BOTTOM, TOP)), dots=True)


def course(curves: Mapping[str, Curve], title: str, below: str, *, logarithmic: bool = False) -> str:
    """The SVG of curves over time; `logarithmic` is about their values."""
    xs, ys = zip(*(point for points in curves.values() for point in points), strict=True)
    up = (_Axis if logarithmic else _Linear)(ys, HEIGHT - BOTTOM, TOP)
    return _draw(curves, title, below, (_Linear(xs, LEFT, WIDTH - RIGHT), up), dots=False)


def _draw(curves: Mapping[str, Curve], title: str, below: str, axes: Sequence[_Axis | _Linear], *, dots: bool) -> str:
    across, up = axes
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" font-family="sans-serif" '
        'font-size="12">',
        f'<rect width="{WIDTH}" height="{HEIGHT}" fill="#ffffff"/>',
        f'<text x="{LEFT}" y="18" font-size="14">{escape(title)}</text>',
    ]
    for tick in across.ticks():
        x = across.at(tick)
        parts.append(f'<line x1="{x:.1f}" y1="{TOP}" x2="{x:.1f}" y2="{HEIGHT - BOTTOM}" stroke="#dddddd"/>')
        parts.append(f'<text x="{x:.1f}" y="{HEIGHT - BOTTOM + 18}" text-anchor="middle">{tick:,.0f}</text>')
    for tick in up.ticks():
        y = up.at(tick)
        parts.append(f'<line x1="{LEFT}" y1="{y:.1f}" x2="{WIDTH - RIGHT}" y2="{y:.1f}" stroke="#dddddd"/>')
        parts.append(f'<text x="{LEFT - 8}" y="{y + 4:.1f}" text-anchor="end">{tick:,g}</text>')
    middle = (LEFT + WIDTH - RIGHT) / 2
    parts.append(f'<text x="{middle:.1f}" y="{HEIGHT - 10}" text-anchor="middle">{escape(below)}</text>')
    for number, (name, points) in enumerate(curves.items()):
        colour = COLOURS[number % len(COLOURS)]
        places = [(across.at(x), up.at(y)) for x, y in points]
        line = " ".join(f"{x:.1f},{y:.1f}" for x, y in places)
        parts.append(f'<polyline points="{line}" fill="none" stroke="{colour}" stroke-width="2"/>')
        parts += [f'<circle cx="{x:.1f}" cy="{y:.1f}" r="3" fill="{colour}"/>' for x, y in places if dots]
        row = TOP + 16 + 20 * number
        parts.append(f'<rect x="{WIDTH - RIGHT + 16}" y="{row - 9}" width="12" height="4" fill="{colour}"/>')
        parts.append(f'<text x="{WIDTH - RIGHT + 34}" y="{row - 3}">{escape(name)}</text>')
    return "\n".join([*parts, "</svg>", ""])


class _Linear:
    """An axis that includes 0."""

    def __init__(self, values: Sequence[float], begin: float, end: float) -> None:
        self._low, self._high = min(0, *values), max(1, *values)
        self._begin = begin
        self._end = end

    def at(self, value: float) -> float:
        """Where a value stands, in pixels."""
        return self._begin + (value - self._low) / (self._high - self._low) * (self._end - self._begin)

    def ticks(self) -> list[float]:
        """The multiples of a power of ten."""
        return list(range(0, int(self._high) + 1, 10 ** int(math.log10(self._high))))


class _Axis:
    """A logarithmic axis over whole decades."""

    def __init__(self, values: Sequence[float], begin: float, end: float) -> None:
        self._low = math.floor(math.log10(min(values, default=1.0)))
        self._high = max(math.ceil(math.log10(max(values, default=10.0))), self._low + 1)
        self._begin = begin
        self._end = end

    def at(self, value: float) -> float:
        """Where a value stands, in pixels."""
        share = (math.log10(value) - self._low) / (self._high - self._low)
        return self._begin + share * (self._end - self._begin)

    def ticks(self) -> list[float]:
        """The decades."""
        return [10.0**power for power in range(self._low, self._high + 1)]
