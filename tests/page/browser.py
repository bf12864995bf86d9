# SPDX-License-Identifier: AGPL-3.0-or-later
"""Chromium under Playwright, and what is asked of any picture: no text on another, nothing sideways, no barrier."""

from __future__ import annotations

import base64
import contextlib
import itertools
import shutil
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from playwright.async_api import Browser, ConsoleMessage, Page, async_playwright, expect

from tests.page.packages import AXE

WAIT_MS = 60_000
"""Others run beside a test; scenarios measure for themselves."""
_PROGRAM = Path(__file__).with_name("undisturbed.py")
_QUIET = ("--disable-background-networking", "--disable-component-update", "--disable-quic", "--disable-gpu")
_OVERLAPS = """() => {
  const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT), texts = [], found = [];
  const clipped = (box, element) => {
    for (let one = element; one !== document.body; one = one.parentElement) {
      if (getComputedStyle(one).overflow === 'visible') continue;
      const {left, right, top, bottom} = one.getBoundingClientRect();
      box = {left: Math.max(box.left, left), right: Math.min(box.right, right),
             top: Math.max(box.top, top), bottom: Math.min(box.bottom, bottom)};
    }
    return box;
  };
  while (walker.nextNode()) {
    const node = walker.currentNode, range = new Range();
    if (!node.data.trim() || !node.parentElement.checkVisibility()) continue;
    range.selectNode(node);
    for (const box of range.getClientRects()) texts.push([node, clipped(box, node.parentElement)]);
  }
  texts.forEach(([text, a], place) => texts.slice(0, place).forEach(([other, b]) => {
    const wide = Math.min(a.right, b.right) - Math.max(a.left, b.left);
    const high = Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top);
    if (text !== other && wide > 2 && high > 3) found.push(`${text.data} on ${other.data}`);
  }));
  return found;
}"""
_SIDEWAYS = """() => [document.documentElement, ...document.querySelectorAll('body *')]
  .filter(one => one.scrollWidth > one.clientWidth + 1 && !one.matches('input, textarea, #tiers *')
    && (one === document.documentElement || ['auto', 'scroll'].includes(getComputedStyle(one).overflowX)))
  .map(one => one.cloneNode().outerHTML)"""
_GREYS = """async png => {
  const picture = await createImageBitmap(new Blob([Uint8Array.from(atob(png), one => one.charCodeAt(0))]));
  const canvas = new OffscreenCanvas(14, 14).getContext('2d');
  canvas.filter = 'grayscale(1)';
  canvas.drawImage(picture, 0, 0);
  return [...canvas.getImageData(0, 0, 14, 14).data].filter((_, place) => place % 4 === 0);
}"""
_PLACES = """() => [...document.querySelectorAll('section, .card, [data-key]')]
  .map(one => [one.dataset.key ?? one.id, JSON.stringify(one.getBoundingClientRect())].join(' '))"""


@contextlib.asynccontextmanager
async def chromium() -> AsyncIterator[Browser]:
    """The one of this machine: Playwright's own cannot be fetched everywhere."""
    if shutil.which("chromium") is None:
        raise FileNotFoundError("chromium is not installed: make setup-tests")
    expect.set_options(timeout=WAIT_MS)
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=_PROGRAM, args=_QUIET)
        try:
            yield browser
        finally:
            await browser.close()


@dataclass
class Tab:
    """`errors` are exceptions, and what the page's policy refused."""

    page: Page
    errors: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        def heard(message: ConsoleMessage) -> None:
            if message.type == "error" and "Failed to load resource" not in message.text:
                self.errors.append(message.text)

        self.page.on("pageerror", lambda error: self.errors.append(f"{error}\n{error.stack}"))
        self.page.on("console", heard)

    @classmethod
    async def open(cls, browser: Browser, link: str, width: int = 1440, height: int = 900, **options: Any) -> Tab:
        """A link in a browser of its own."""
        context = await browser.new_context(
            ignore_https_errors=True, viewport={"width": width, "height": height}, **options
        )
        context.set_default_timeout(WAIT_MS)
        tab = cls(await context.new_page())
        await tab.page.goto(link)
        return tab

    async def beside(self, address: str) -> Tab:
        """Another tab of the same browser."""
        tab = Tab(await self.page.context.new_page(), self.errors)
        await tab.page.goto(address)
        return tab

    async def go(self, place: str) -> None:
        """`place` is what follows `#/`."""
        await self.page.evaluate("place => { location.hash = `#/${place}` }", place)

    async def press(self, name: str) -> None:
        """The button that is called so."""
        await self.page.get_by_role("button", name=name, exact=True).click()

    async def shows(self, selector: str, text: str) -> None:
        """Wait until a part of the page has a text."""
        await expect(self.page.locator(selector).filter(has_text=text).first).to_be_visible()

    async def texts(self, selector: str) -> list[str]:
        """Of all that a selector finds, each in one line."""
        return [" ".join(text.split()) for text in await self.page.locator(selector).all_inner_texts()]

    async def reach(self, selector: str) -> None:
        """Press Tab until the focus is on something that a selector finds."""
        for _ in range(40):
            await self.page.keyboard.press("Tab")
            if await self.page.evaluate("selector => document.activeElement.matches(selector)", selector):
                return
        raise AssertionError(f"Tab does not lead to {selector}")

    async def alike(self) -> list[str]:
        """Pairs of states of the legend that differ in less than a twentieth of their pixels, once those are grey."""
        cells = await self.page.locator(".legend .cell").all()
        shots = {await cell.get_attribute("class"): base64.b64encode(await cell.screenshot()) for cell in cells}
        greys = {state: await self.page.evaluate(_GREYS, shot.decode()) for state, shot in shots.items()}
        assert len(greys) == 5
        return [
            f"{one} and {other}" for one, other in itertools.combinations(greys, 2)
            if sum(abs(a - b) > 64 for a, b in zip(greys[one], greys[other], strict=True)) < len(greys[one]) / 20
        ]  # fmt: skip

    async def overlaps(self) -> list[str]:
        """Texts that lie on each other."""
        return list(await self.page.evaluate(_OVERLAPS))

    async def sideways(self) -> list[str]:
        """What scrolls sideways, but for the picture of the tiers."""
        return list(await self.page.evaluate(_SIDEWAYS))

    async def places(self) -> list[str]:
        """Where each box stands."""
        return list(await self.page.evaluate(_PLACES))

    async def barriers(self) -> list[str]:
        """What axe-core finds serious or critical, light and dark."""
        await self.page.evaluate(f"{AXE.read('axe.min.js').decode()}; null")
        found = []
        for scheme in ("dark", "light"):
            await self.page.emulate_media(color_scheme=scheme)
            violations = await self.page.evaluate("axe.run({preload: false}).then(one => one.violations)")
            found += [
                f"{scheme}: {one['id']}: {node['html'][:200]}: {node['failureSummary']}"
                for one in violations if one["impact"] in ("serious", "critical") for node in one["nodes"][:3]
            ]  # fmt: skip
        return found
