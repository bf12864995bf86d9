# SPDX-License-Identifier: AGPL-3.0-or-later
"""``python -m tests.page.pictures``: docs/images/page and sites.svg, of a real lab but for large fabric and sites."""

from __future__ import annotations

import asyncio
import json
import sys
import tempfile
from pathlib import Path

from lab import Lab
from lab.daemons import ROOT
from odyssey.cli.drawing import draw
from tests.accept.__main__ import carry_out
from tests.accept.scenario import Note, Options, Report
from tests.accept.scenarios.page import PageScenario, type_count
from tests.accept.shop import Shop, document
from tests.page.browser import Tab
from tests.page.large import SIZES, Cluster
from tests.page.stage import staged
from tests.page.visit import Visit

FOLDER = ROOT / "docs/images/page"
WIDTH = 1280
THRESHOLDS = [{"metric": "cpuPercent", "target": 70}]
SITES = Cluster(2, 4, 4, 18, troubled=False, sites=("north", "south"), machines=2)


async def keep(tab: Tab, name: str, most: int = 2000) -> None:
    """All of the page down to its last box, or to `most` pixels."""
    size = tab.page.viewport_size
    assert size is not None
    await tab.page.set_viewport_size({**size, "height": most})
    await tab.page.mouse.move(0, 0)
    bottom = await tab.page.evaluate("document.querySelector('main').getBoundingClientRect().bottom")
    area = {"x": 0, "y": 0, "width": size["width"], "height": min(bottom, most)}
    await tab.page.screenshot(path=FOLDER / f"{name}.png", clip=area)  # type: ignore[arg-type]
    await tab.page.set_viewport_size(size)


class Pictures(PageScenario):
    name = "pictures"
    title = "the page, for the documentation"

    async def run(self, lab: Lab, options: Options, note: Note) -> Report:
        with tempfile.TemporaryDirectory() as folder:
            shop = Shop(lab, Path(folder))
            await shop.apply(document(app={"thresholds": THRESHOLDS, "scale": {"min": 3, "max": 8, "standby": 1}}))
            await shop.world.ctl("network", "scale", "shop/app", "4")
            await shop.world.settled()
            return await self.visit(shop)

    async def play(self, visit: Visit) -> None:
        tab, lab = await visit.open(width=WIDTH), visit.shop.lab
        async with visit.shop.traffic():
            lab.pull_cable("h2", 0)
            await tab.shows("#faults", "sw1:2")
            await asyncio.sleep(45)
            await keep(tab, "now")
            await keep(await visit.open(width=400), "narrow", 1100)
            lab.plug_cable("h2", 0)
            await tab.shows("#faults", "Nothing is wrong")
            await tab.page.emulate_media(color_scheme="dark")
            await tab.go("now?pick=network/shop/app")
            restart = asyncio.create_task(visit.shop.world.ctl("rollout", "restart", "shop/app"))
            await tab.shows("#going", "2 of")
            await keep(tab, "dark", 900)
            await restart
        await visit.shop.world.settled()
        await tab.page.emulate_media(color_scheme="light")
        await self._places(visit, tab)
        with tempfile.TemporaryDirectory() as folder:
            async with staged(Path(folder), SIZES[500].view(1)) as stage:
                large = await Tab.open(visit.browser, stage.link, width=1440)
                await large.shows("#fabric", "spine1")
                await keep(large, "large", 1250)

    @staticmethod
    async def _places(visit: Visit, tab: Tab) -> None:
        await tab.go("events?words=shop-app")
        await tab.page.locator(".events li", has_text="serves on").locator("a[href*='tx=']").first.click()
        await tab.shows(".trace", "finished")
        await keep(tab, "events", 620)
        await tab.go("path?from=shop-lb-1&to=shop-db-1&port=5432")
        await tab.shows(".stop", "Plan this change")
        await keep(tab, "closed", 384)
        await tab.go("path?from=edge&to=shop/lb")
        await tab.shows("#path h3", "open")
        await keep(tab, "path")
        await tab.go("change")
        await type_count(tab, 3, "lb")
        await tab.page.get_by_role("group", name="app", exact=True).get_by_label("Target").fill("60")
        await tab.press("Plan")
        await tab.shows(".new .changes", "shop/lb")
        await tab.page.evaluate("document.activeElement.blur()")
        await keep(tab, "change")


if __name__ == "__main__":
    FOLDER.mkdir(parents=True, exist_ok=True)
    (FOLDER.parent / "sites.svg").write_text(draw(SITES.fabric()), encoding="utf-8")
    report = carry_out(Pictures(), Options(0, 0))
    print(json.dumps(report.violations) if report.violations else f"the pictures are in {FOLDER}")
    sys.exit(bool(report.violations))
