# SPDX-License-Identifier: AGPL-3.0-or-later
"""What it costs a browser to draw a cluster, and whether the picture is whole and stands still."""

from __future__ import annotations

import gzip
import json
import statistics
import tempfile
from dataclasses import dataclass
from pathlib import Path

from playwright.async_api import Browser

from tests.page.browser import Tab
from tests.page.large import Cluster
from tests.page.stage import drawn, staged
from web.visits import PACKING

_MANY = {"switch": "switches", "host": "hosts", "border": "borders"}
_TIMING = """
window.drawings = [];
const measure = performance.measure.bind(performance);
performance.measure = (name, {start}) => {
  document.body.getBoundingClientRect(); // style and layout count, too
  if (document.querySelector('#fabric')) drawings.push([start, performance.now() - start]);
  return measure(name, {start});
};
"""


@dataclass(frozen=True, slots=True)
class Drawing:
    """Milliseconds of script, style and layout; `shown` is from the link to the picture. Sizes of the view in bytes."""

    shown: float
    first: float
    update: float
    size: int
    packed: int
    faults: tuple[str, ...]


async def measure(browser: Browser, cluster: Cluster, updates: int) -> Drawing:
    """Draw it, and then so many times with other rates."""
    views = [cluster.view(count) for count in range(updates + 1)]
    with tempfile.TemporaryDirectory() as folder:
        async with staged(Path(folder), views[0]) as stage:
            tab = await Tab.open(browser, "about:blank")
            await tab.page.add_init_script(_TIMING)
            await tab.page.goto(stage.link)
            await tab.page.wait_for_selector("#fabric")
            before, rates = await tab.places(), await tab.texts(".rate")
            for view in views[1:]:
                await drawn(tab, stage, view)
            (start, first), *later = await tab.page.evaluate("drawings")
            faults = [*tab.errors, *await tab.overlaps()]
            faults += [f"it has moved: {one}" for one in sorted(set(await tab.places()) - set(before))[:5]]
            faults += ["no rate has changed"] if rates == await tab.texts(".rate") else []
            drawn_keys = {one.partition(" ")[0] for one in before}
            wanted = [f"node/{one['node']}" for one in views[0]["nodes"]]
            wanted += [f"{kind}/{name}" for kind, many in _MANY.items() for name in views[0]["fabric"][many]]
            faults += [f"{key} is missing" for key in wanted if key not in drawn_keys]
            await tab.page.context.close()
    text = json.dumps(views[0], separators=(",", ":")).encode()
    update = statistics.median(took for _, took in later)
    return Drawing(start + first, first, update, len(text), len(gzip.compress(text, PACKING)), tuple(faults))
