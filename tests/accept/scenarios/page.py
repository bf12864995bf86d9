# SPDX-License-Identifier: AGPL-3.0-or-later
"""The page, as people use it in a browser: live, true, with their own roles, and honest on a bad day."""

from __future__ import annotations

import asyncio
import contextlib
import json
import signal
import tempfile
from abc import abstractmethod
from pathlib import Path

from playwright.async_api import Error, Request, expect

from lab import Lab, bootstrap, processes
from lab.daemons import script
from lab.demo.world import WorldError
from tests.accept.scenario import Note, Options, Report, Scenario
from tests.accept.shop import DOCUMENT, Shop
from tests.monitoring import management, run
from tests.page import drawing
from tests.page.browser import Tab, chromium
from tests.page.large import SIZES
from tests.page.visit import BLOG, Visit
from tests.waiting import until

APPS = '#fabric .cell.serves[data-key^="node/shop-app-"]'
BY_HAND = """([method, params]) => fetch(`api/rpc/${method}`, {
    method: 'POST', body: JSON.stringify(params), headers: {'Odyssey-Key': localStorage.getItem('Odyssey-Key')}})
  .then(async answer => [answer.status, (await answer.json()).message])"""


class PageScenario(Scenario):
    """One on the shop."""

    async def run(self, lab: Lab, options: Options, note: Note) -> Report:
        with tempfile.TemporaryDirectory() as folder:
            shop = Shop(lab, Path(folder))
            await shop.world.ctl("platform", "apply", str(DOCUMENT))
            await shop.world.settled()
            return await self.visit(shop)

    async def visit(self, shop: Shop, *, timed: bool = True) -> Report:
        """Carry it out on a shop that runs."""
        async with chromium() as browser:
            visit = Visit(shop, browser, timed)
            try:
                await self.play(visit)
            except AssertionError as error:  # of Playwright: something did not come
                raise WorldError(str(error)[:3000]) from error
        return Report(visit.measured, (*shop.violations, *visit.errors))

    @abstractmethod
    async def play(self, visit: Visit) -> None:
        """Note what is not as promised in `visit.shop`."""


async def serving(visit: Visit, network: str) -> str:
    """One of its nodes: on a lab that others have used, the first ones may be gone."""
    return str((await visit.shop.world.nodes(network, "admitted"))[0]["node"])


class SignIn(PageScenario):
    name = "page-1"
    title = "a link signs in once, and its secrets are kept nowhere"

    async def play(self, visit: Visit) -> None:
        link, check = await visit.link(), visit.shop.check
        check((await run("curl", "-ksf", link))[0] == 0, "curl does not get the page")
        await visit.within(5, "the first picture", opening := asyncio.ensure_future(visit.open(link)))
        tab = opening.result()
        check("code" not in tab.page.url, f"the address bar holds {tab.page.url}")
        second = await Tab.open(visit.browser, link)
        await second.shows("[role=alert]", "odysseyctl web")
        await second.shows(".door", "Sign in")
        [cookie] = await tab.page.context.cookies()
        check(cookie["httpOnly"] and cookie["secure"] and cookie["sameSite"] == "Strict", f"the cookie is {cookie}")
        kept = await tab.page.evaluate("JSON.stringify([localStorage, sessionStorage, document.cookie])")
        logs = [path.read_text(errors="replace") for path in visit.shop.lab.settings.directory.glob("*/*.log")]
        told = [(await visit.shop.world.ctl(what, "ls", "-o", "json")).out for what in ("audit", "session")]
        for secret in (cookie["value"], link.partition("=")[2]):
            check(secret not in "".join((kept, await tab.page.content(), *logs, *told)), "a secret can be read")
        beside = await tab.beside(tab.page.url)
        await beside.shows("#fabric", "sw1")
        stored = await tab.page.evaluate("({...localStorage})")
        await tab.press("Sign out")
        await beside.shows(".door", "Sign in")
        await tab.shows(".door", "Sign in")
        await tab.page.context.add_cookies([cookie])  # type: ignore[list-item]
        await tab.page.evaluate("stored => { Object.assign(localStorage, stored) }", stored)
        check((await tab.page.evaluate(BY_HAND, ["status", {}]))[0] == 401, "the secret works after signing out")
        await tab.page.goto(await visit.link())
        await beside.shows("#fabric", "sw1")
        await tab.page.context.set_offline(True)
        await beside.press("Sign out")
        await beside.shows("[role=alert]", "odysseyctl session end")
        await tab.page.context.set_offline(False)
        await tab.shows(".door", "Sign in")


class Live(PageScenario):
    name = "page-2"
    title = "scaling and a pulled cable are seen without a reload"

    async def play(self, visit: Visit) -> None:
        tab, lab = await visit.open(), visit.shop.lab
        await visit.shop.world.ctl("network", "scale", "shop/app", "4")
        await visit.within(3, "four nodes", expect(tab.page.locator(APPS)).to_have_count(4))
        lab.pull_cable("h2", 0)
        try:
            await visit.within(5, "the fault", tab.shows("#faults li", "port sw1:2 (host h2 eth0) is down"))
            await tab.shows("#faults li", "h2 goes on over sw2:2")
            await tab.shows("#faults li", "To do: look at the cable")
            await tab.shows(".cable.down", "sw1:2")
        finally:
            lab.plug_cable("h2", 0)
        await visit.within(5, "its end", expect(tab.page.locator("#faults")).not_to_contain_text("sw1:2"))
        await tab.go("events?words=node.admitted shop-app")
        await tab.page.locator(".events li a[href*='tx=']").first.click()
        await tab.shows(".trace li", "controller has done admit")


class Rates(PageScenario):
    name = "page-3"
    title = "20 Mbit/s are shown as that, and an idle tier as 0"

    async def play(self, visit: Visit) -> None:
        shop = visit.shop
        await shop.apply(dict(BLOG))
        tab, shown, counted = await visit.open(), [], []
        async with visit.uploading(20e6):
            for second in range(21):
                if second >= 12:
                    shown += await tab.texts('[data-key="network/blog/upload"] .rate')
                if second in (5, 20):
                    counted.append(json.loads((await shop.world.ctl("fabric", "counters", "-o", "json")).out))
                await asyncio.sleep(1)
            idle = await tab.texts('[data-key="network/blog/idle"] .rate')
        lines = [one for told in counted for one in told["dependencies"].values() if one["to"] == "blog/upload"]
        octets = [one["openedBytes"] + one["returnedBytes"] for one in lines]
        by_hand = (octets[1] - octets[0]) * 8 / (counted[1]["time"] - counted[0]["time"]) / 1e6
        visit.measured |= {"shown": shown, "by counters": round(by_hand, 1)}
        right = [one.endswith(" Mbit/s") and 18 <= float(one.split()[0]) <= 23 for one in shown]
        shop.check(len(right) == 9 and all(right), f"it shows {shown}")
        shop.check(18 <= by_hand <= 23, f"fabric counters give {by_hand:.1f} Mbit/s")
        shop.check(idle == ["0 bit/s"], f"the idle tier shows {idle}")


class Large(Scenario):
    name = "page-4"
    title = "40 switches, 120 hosts, 500 nodes: all is there, cheap to update, and stands still"
    brings_machines = True

    async def run(self, lab: Lab, options: Options, note: Note) -> Report:
        async with chromium() as browser:
            found = await drawing.measure(browser, SIZES[500], updates=50)
        share = found.update / found.first
        slow = [f"an update costs {share:.2f} of the first drawing"] if share > 0.2 else []
        return Report({"first": found.first, "update": found.update}, (*found.faults, *slow))


class Tabs(PageScenario):
    name = "page-5"
    title = "ten tabs stay live and answer a click; twenty pages cost the switches no more than one"

    async def play(self, visit: Visit) -> None:
        first = await visit.open()
        alone = await self._readings(visit, 20)
        tabs = [first, *[await first.beside(first.page.url) for _ in range(9)]]
        await asyncio.sleep(60)
        await visit.shop.world.ctl("network", "scale", "shop/app", "3")
        seen = asyncio.gather(*(expect(tab.page.locator(APPS)).to_have_count(3) for tab in tabs))
        await visit.within(3, "all ten update", seen)
        await tabs[9].page.locator(APPS).first.click()
        await visit.within(3, "a click in the tenth", tabs[9].shows("#chosen", "It stays"))
        for _ in range(10):
            await visit.open()
        together = await self._readings(visit, 20)
        visit.measured |= {"readings with one page": alone, "with twenty": together}
        visit.shop.check(0 < together <= alone + 2, f"switches were read {together} times, for one page {alone}")

    @staticmethod
    async def _readings(visit: Visit, seconds: float) -> float:
        before = await visit.readings()
        await asyncio.sleep(seconds)
        return await visit.readings() - before


async def type_count(tab: Tab, count: int, network: str = "app") -> None:
    await tab.page.get_by_role("group", name=network, exact=True).get_by_label("Nodes").fill(str(count))


class PlanThenApply(PageScenario):
    name = "page-6"
    title = "the plan is that of odysseyctl, and is applied as it stands or not at all"

    async def play(self, visit: Visit) -> None:
        shop, tab = visit.shop, await visit.open()
        await tab.go("change?of=shop")
        await type_count(tab, 4)
        await tab.press("Plan")
        await tab.shows(".new .changes", "2 -> 4")
        wanted = json.loads(DOCUMENT.read_text(encoding="utf-8"))
        wanted["networks"]["app"]["scale"]["count"] = 4
        told = (await shop.apply(wanted, "--dry-run", check=False)).out.partition("\n\n")[0].splitlines()
        lines = await tab.texts(".new .changes li")
        shop.check(lines == [" ".join(line.split()) for line in told], f"the page plans {lines}, odysseyctl {told}")
        await shop.world.ctl("network", "scale", "shop/app", "3")
        await shop.world.settled()
        index = (await shop.world.ask("status"))["index"]
        await tab.press("Apply")
        await tab.shows(".old .changes", "2 -> 4")
        await tab.shows(".new .changes", "3 -> 4")
        shop.check((await shop.world.ask("status"))["index"] == index, "the old plan has changed something")
        await tab.press("Apply")
        await tab.shows("#proposal h3", "Done")
        shop.check(len(await shop.world.nodes("app", "admitted")) == 4, "the new plan was not carried out")
        await type_count(tab, 99)
        await tab.press("Plan")
        await tab.shows("#proposal .failure", "$.networks.app.scale")
        wanted["networks"]["app"]["thresholds"] = [{"metric": "cpuPercent", "target": 0.5}]
        wanted["networks"]["app"]["scale"] = {"min": 3, "max": 4}
        await shop.apply(wanted)
        await shop.world.settled()
        tab = await visit.open()
        await tab.go("change?of=shop")
        await tab.press("Plan")
        await tab.shows("#proposal .new", "No change")
        await tab.shows("#proposal .new", "its target is 0.5 %")


class Roles(PageScenario):
    name = "page-7"
    title = "whoever may read one platform gets nothing of another, and changes nothing"

    def prepare(self, lab: Lab, options: Options) -> None:
        roles = {
            "operator": {"subjects": ["operator/local:*"], "allow": [{"services": ["*"]}]},
            "keeper": {"subjects": ["operator/lab"], "allow": [{"services": ["@reading"], "platforms": ["shop"]}]},
        }
        bootstrap.configure(lab.settings, "odysseyd", {"roles": roles})

    async def play(self, visit: Visit) -> None:
        shop, settings, bodies = visit.shop, visit.shop.lab.settings, list[str]()
        far = ("--server", settings.servers()[0], "--pki", bootstrap.pki_directory(settings, "operator"))
        _, told = await run(*management(shop.lab), script("odysseyctl"), *far, "web")

        async def keep(request: Request) -> None:
            with contextlib.suppress(Error):  # one without a body, or the browser is gone
                bodies.append(await response.text() if (response := await request.response()) else "")

        tab = await Tab.open(visit.browser, "about:blank")
        tab.page.on("requestfinished", keep)
        await tab.page.goto(next(word for word in told.split() if word.startswith("https://")))
        await tab.shows("#tiers", "shop/app")
        await shop.apply(dict(BLOG))
        await shop.world.ctl("network", "scale", "shop/app", "3")
        await expect(tab.page.locator(APPS)).to_have_count(3)
        for place, selector, text in (
            ("events?platform=shop", ".events li", "shop-app-3"), ("change?platform=shop", "legend", "app"),
            ("now?platform=shop&pick=node/shop-app-1", "#chosen", "It stays"),
            ("path?platform=shop&from=shop-lb-1&to=shop-db-1", ".failure", "no permission for fabric.path"),
            ("change?platform=shop", "legend", "app"),
        ):  # fmt: skip
            await tab.go(place)
            await tab.shows(selector, text)
        await tab.press("Plan")
        await tab.shows(".failure", "no permission for addPlatform on shop")
        visit.measured["answers"] = len(bodies)
        shop.check(not [one for one in bodies if "blog" in one or "10.77." in one], "an answer tells of blog")
        system = {"platform": "shop", "Network": {"name": "app", "count": 1}}
        scale = {"SYSServiceID": "scaleNetwork", "id": "by-hand", "data": [{"System": system}]}
        for method, params in (("service.call", scale), ("view.show", {}), ("view.show", {"platform": "blog"})):
            status, text = await tab.page.evaluate(BY_HAND, [method, params])
            why = "a role must allow" if params else "name a platform"
            shop.check(status == 403 and why in text, f"{method} by hand: {status} {text}")


class Way(PageScenario):
    name = "page-8"
    title = "a closed path leads to the plan that opens it, and then has the hops of odysseyctl path"

    async def play(self, visit: Visit) -> None:
        tab, shop = await visit.open(), visit.shop
        source, target = await serving(visit, "lb"), await serving(visit, "db")
        await tab.go("path")
        for label, text in (("From", source), ("To", target), ("Port", "5432")):
            await tab.page.get_by_label(label, exact=True).fill(text)
        await tab.press("Follow it")
        await tab.shows("#path h3", "closed")
        await tab.shows(".stop", "nothing declares that shop/lb may open tcp 5432 of shop/db")
        await tab.press("Plan this change")
        await tab.press("Apply")
        await tab.shows("#path h3", "✓ open")
        told = json.loads((await shop.world.ctl("path", source, target, "--port", "5432", "-o", "json")).out)
        hops = [hop["meaning"] for leg in ("there", "back") for hop in told[leg]["hops"] if hop["kind"] == "entry"]
        colleague = await visit.open()
        await colleague.page.goto(tab.page.url)
        await colleague.shows("#path h3", "✓ open")
        for one in (tab, colleague):
            shop.check((shown := await one.texts(".way .meaning")) == hops, f"the page has {shown}, odysseyctl {hops}")


class Keyboard(PageScenario):
    name = "page-9"
    title = "find, read, plan, apply and go back without a mouse; every place at 400 px, light and dark"

    async def play(self, visit: Visit) -> None:
        tab, check = await visit.open(), visit.shop.check
        keyboard = tab.page.keyboard
        await keyboard.type(f"/{await serving(visit, 'app')}\n")
        await tab.shows("#chosen", "serves")
        await keyboard.type("gc")
        await tab.shows("legend", "app")
        await tab.reach("fieldset input")
        await keyboard.type("3\n")
        await expect(tab.page.locator("#proposal")).to_be_focused()
        await keyboard.press("Enter")  # once too often, which applies nothing
        await tab.reach("#proposal button.main")
        await self._looks(visit, tab)
        await keyboard.press("Enter")
        await tab.shows("#proposal h3", "Done")
        await keyboard.press("Escape")
        await expect(tab.page.locator(APPS)).to_have_count(3)
        tx = (await visit.shop.world.ask("tx.list"))["transactions"][-1]["id"]
        for place, selector in (
            ("now?pick=switch/sw1", "#chosen table"), (f"events?tx={tx}", ".trace"),
            ("path?from=edge&to=shop/lb", ".way"),
        ):  # fmt: skip
            await tab.go(place)
            await tab.shows(selector, "")
            await self._looks(visit, tab)
        check(not (alike := await tab.alike()), f"without colour these states of a node look alike: {alike}")

    @staticmethod
    async def _looks(visit: Visit, tab: Tab) -> None:
        await tab.page.set_viewport_size({"width": 400, "height": 800})
        found = await tab.sideways()
        await tab.page.set_viewport_size({"width": 1440, "height": 900})
        visit.shop.violations += [f"{tab.page.url}: {one}" for one in (*found, *await tab.barriers())]


class BadDay(PageScenario):
    name = "page-10"
    title = "the page says when it is not live, goes on by itself, and takes up no call without a new plan"

    async def play(self, visit: Visit) -> None:
        tab, world = await visit.open(), visit.shop.world
        for daemon in ("odysseyd", "web"):
            await world.kill(daemon)
            await visit.within(3, f"without {daemon}", tab.shows(".banner", "NOT LIVE since"))
            await tab.shows(".stale #tiers", "shop/app")
            await world.start(daemon)
            await visit.within(15, f"{daemon} is back", self._live(tab))
            processes.send(world.pid(daemon), signal.SIGSTOP)
            await visit.within(10, f"{daemon} hangs", tab.shows(".banner", "NOT LIVE since"))
            processes.send(world.pid(daemon), signal.SIGCONT)
            await self._live(tab)
        await world.kill("controller")
        await visit.within(15, "without the controller", tab.shows("#faults", "no controller is connected"))
        await tab.shows(".fabric.stale", "shop-app-1")
        await world.start("controller")
        await world.settled()
        await tab.go("change")
        await type_count(tab, 6)
        await tab.press("Plan")
        await tab.press("Apply")
        await tab.shows("#proposal .steps", "preparing")
        await tab.page.context.set_offline(True)
        await world.kill("odysseyd")
        await world.start("odysseyd")
        await world.settled()
        await world.ctl("network", "scale", "shop/app", "3")
        await tab.page.context.set_offline(False)
        await tab.shows("#proposal .banner", "The call was cut off")
        await tab.shows(".new .changes", "3 -> 6")
        visit.shop.check(len(await world.nodes("app", "admitted")) == 3, "the page has undone a colleague's change")
        await world.settled()
        await tab.press("Plan")
        await expect(tab.page.locator(".old")).to_have_count(0)
        await tab.shows(".new .changes", "3 -> 6")
        await tab.page.route("**/service.call", lambda route: route.abort(), times=1)
        await tab.press("Apply")
        await tab.shows("#proposal h3", "Done")
        visit.shop.check(len(await world.nodes("app", "admitted")) == 6, "the call was not carried out once")
        await world.ctl("session", "end", "operator/local:root")
        await visit.within(5, "signed out", tab.shows(".banner", "this session has ended"))

    @staticmethod
    async def _live(tab: Tab) -> None:
        await expect(tab.page.locator(".live.off")).to_have_count(0)


class Steering(PageScenario):
    name = "page-11"
    title = "a first threshold, a hold and its end, a rollout paused and resumed, a node removed: each by its plan"

    async def play(self, visit: Visit) -> None:
        tab, world = await visit.open(), visit.shop.world

        async def apply(button: str, line: str) -> None:
            await tab.press(button)
            await tab.shows(".new .changes", line)
            await until(done, line)

        async def done() -> int:
            with contextlib.suppress(Error):  # again and again, for a rollout moves the index
                await tab.page.get_by_role("button", name="Apply").click(timeout=500)
            return await tab.page.locator("#proposal h3", has_text="Done").count()

        await tab.go("change")
        await tab.page.get_by_role("group", name="app", exact=True).get_by_text("+ Threshold").click()
        await apply("Plan", "thresholds")
        await type_count(tab, 4)
        await apply("Hold at 4 …", "2 -> 4")
        restart = asyncio.create_task(world.ctl("rollout", "restart", "shop/app", check=False))
        for button, line in (("Pause …", "running -> paused"), ("Resume …", "paused -> running")):
            await tab.go("now")
            await apply(button, line)
        await restart
        await tab.go("now")
        await expect(tab.page.locator("#going progress")).to_have_count(0)
        node = await serving(visit, "app")
        await tab.go(f"now?pick=node/{node}")
        await apply(f"Remove {node} …", node)
        await tab.go("now")
        await apply("End the hold …", "by itself again")
