# SPDX-License-Identifier: AGPL-3.0-or-later
"""What a controller tells never becomes markup of a picture."""

from __future__ import annotations

from xml.etree import ElementTree

from odyssey.cli.drawing.svg import Box, Svg


def test_a_style_that_names_a_phase_cannot_bring_a_script_along() -> None:
    style = 'n1 dark"/><script>alert(1)</script><rect class="'
    svg = Svg()
    svg.rect(Box(0, 0, 1, 1), style)
    svg.text(0, 0, "shop-app-1", style)
    _, *shapes = ElementTree.fromstring(svg.document(1, 1, "lab", ""))
    assert [shape.get("class") for shape in shapes] == [style, style]
