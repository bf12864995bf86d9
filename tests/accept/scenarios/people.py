# SPDX-License-Identifier: AGPL-3.0-or-later
"""People of slapd and FreeRADIUS, and with a card, on the lab: netops may scale shop/app and nothing else."""

from __future__ import annotations

import asyncio
import json
import tempfile
import time
from abc import abstractmethod
from pathlib import Path
from typing import Any

from lab import Lab, bootstrap
from lab.daemons import script
from lab.settings import MANAGEMENT_ADDRESS
from odyssey.security.ca import CertificateAuthority
from tests.accept.scenario import Note, Options, Report, Scenario
from tests.accept.shop import DOCUMENT, Shop
from tests.directories import CODE, CardIssuer, FreeRadius, Slapd, card, password
from tests.monitoring import management, run
from tests.page.browser import Tab, chromium
from tests.softhsm import MODULE, PIN
from tests.waiting import until

SCALING = {"services": ["scaleNetwork"], "platforms": ["shop"], "networks": ["app"]}
NETOPS = {"subjects": ["group/netops"], "allow": [SCALING]}
WATCHERS = {"subjects": ["group/watchers"], "allow": [{"services": ["@reading"], "platforms": ["shop"]}]}


class Office:
    """People's machines in the management network, each with a home of its own."""

    def __init__(self, shop: Shop) -> None:
        self.shop, self.check, self.inside = shop, shop.check, management(shop.lab)
        self.measured: dict[str, Any] = {}
        self.environment: dict[str, str] = {}

    async def configure(self, **login: Any) -> None:
        roles = {"netops": NETOPS, "watchers": WATCHERS}
        bootstrap.configure(self.shop.lab.settings, "odysseyd", {"login": login, "roles": roles})
        await self.shop.world.stop("odysseyd")
        await self.shop.world.start("odysseyd")
        await self.shop.world.settled()

    async def ctl(self, who: str, *words: str, typed: str = "") -> tuple[int | None, str]:
        own = [f"{key}={value}" for key, value in self.environment.items()]
        home = self.shop.folder / who
        return await run(*self.inside, "env", *own, script("odysseyctl"), "--pki", home, *words, sent=typed)

    async def login(self, name: str, *answers: str, more: tuple[str, ...] = ()) -> tuple[int | None, str]:
        pin = CertificateAuthority.load(bootstrap.ca_directory(self.shop.lab.settings)).fingerprint
        words = "login", name, "--server", MANAGEMENT_ADDRESS, "--ca-pin", pin, *more
        return await self.ctl(name.lower(), *words, typed="".join(f"{one}\n" for one in answers))

    async def scales_only_app(self, who: str) -> None:
        for words, code in ((("network", "scale", "shop/app", "3"), 0), (("network", "scale", "shop/lb", "2"), 3),
                            (("exec", "shop-db-1", "--", "true"), 125), (("host", "join", "h9"), 3)):  # fmt: skip
            found, out = await self.ctl(who, *words)
            self.check(found == code, f"{who}: {' '.join(words)} ends with {found}: {out}")

    async def sign_ins(self) -> list[tuple[str, str]]:
        """Result and name of each in the audit log."""
        await asyncio.sleep(1)  # refusals are written behind
        said = await self.shop.world.ctl("audit", "ls", "--service", "session.begin", "-ojson")
        return [(one["result"], one["subject" if one["result"] == "done" else "on"]) for one in said.json()["records"]]


class PeopleScenario(Scenario):
    """One on the shop."""

    async def run(self, lab: Lab, options: Options, note: Note) -> Report:
        with tempfile.TemporaryDirectory() as folder:
            office = Office(Shop(lab, Path(folder)))
            await office.shop.world.ctl("platform", "apply", str(DOCUMENT))
            await self.play(office)
            return Report(office.measured, tuple(office.shop.violations))

    @abstractmethod
    async def play(self, office: Office) -> None:
        """Note what is not as promised."""


class Passwords(PeopleScenario):
    name = "people-15"
    title = "names with wildcards and empty passwords get nothing, and no password is kept anywhere"

    async def play(self, office: Office) -> None:
        check, right = office.check, password("alice")
        with Slapd(office.shop.folder / "ldap", office.inside) as slapd:
            await office.configure(ldap=slapd.table())
            seen, begun = "", time.monotonic()
            signing = asyncio.create_task(office.login("ALICE", right))
            while not signing.done():
                seen += (await run("ps", "axeww"))[1]
            office.measured["seconds of a sign-in, beside ps"] = round(time.monotonic() - begun, 2)
            check("user/alice" in signing.result()[1], f"ALICE is not alice: {signing.result()}")
            for name, answer in (("*", right), ("alice)(uid=*", right), ("bob", "")):
                code, out = await office.login(name, answer)
                check(code == 3, f"{name}: {code} {out}")
                seen += out
            await office.scales_only_app("alice")
        found = await office.sign_ins()
        refused = [("refused", f"user/{name}") for name in ("*", "alice)(uid=*", "bob")]
        check(found == [("done", "user/alice"), *refused], f"the audit log has {found}")
        own = office.shop.lab.settings.directory / "odysseyd"
        code, files = await run("grep", "-rlF", "-D", "skip", "ssword, longer", own, office.shop.folder / "alice")
        check(code == 1 and "ssword, longer" not in seen, f"a password is in ps, in an output, or in {files}")


class Radius(PeopleScenario):
    name = "people-16"
    title = "RADIUS accepts, rejects and asks for a code; a reply without Message-Authenticator is refused"

    async def play(self, office: Office) -> None:
        check, folder, inside = office.check, office.shop.folder, office.inside
        with FreeRadius(folder / "new", inside) as new, FreeRadius(folder / "old", inside, signs=False) as old:
            await office.configure(radius=new.table(), realms={"old": {"radius": old.table()}})
            for name, *answers in (("carol", "wrong"), ("otto", password("otto"), "000000")):
                check((await office.login(name, *answers))[0] == 3, f"{name} is not refused")
            code, out = await office.login("carol@old", password("carol"))
            check(code == 3 and "&Message-Authenticator := 0x00" in out, f"no cure is named: {out}")
            check((await office.shop.world.ask("session.list"))["sessions"] == [], "a refusal has left a session")
            for name, *answers in (("carol", password("carol")), ("otto", password("otto"), CODE)):
                check("netops" in (await office.login(name, *answers))[1], f"{name} is not in netops")
                await office.scales_only_app(name)


class Leaving(PeopleScenario):
    name = "people-17"
    title = "by a card and on the page; who leaves is out within five minutes, and nobody while the directory is away"

    async def play(self, office: Office) -> None:
        check, folder = office.check, office.shop.folder
        issuer = CardIssuer(folder / "cards")
        office.environment = card(folder / "card", issuer.issue("CN=alice")).environment
        with Slapd(folder / "ldap", office.inside) as slapd:
            slapd.join("bob", "watchers")
            await office.configure(ldap=slapd.table(), card=issuer.table())
            await office.login("alice", PIN, more=("--card", "--module", str(MODULE)))
            await office.login("bob", password("bob"))
            with slapd.away(hung=True):
                await office.configure(ldap=slapd.table(), card=issuer.table())
                await office.scales_only_app("alice")
            await until(lambda: self._well(office), "the directory counts as well again", 120)
            async with chromium() as browser:
                tab = await Tab.open(browser, json.loads((await office.ctl("bob", "web", "-ojson"))[1])["link"])
                await tab.shows("#tiers", "shop/app")
                slapd.leave("alice", "netops")
                slapd.dismiss("bob")
                begun = time.monotonic()
                await until(lambda: self._refused(office), "alice may scale no more", 400)
                took = office.measured["seconds until leaving counts"] = round(time.monotonic() - begun)
                check(took <= 300, f"leaving a group counted after {took} s")
                await tab.page.wait_for_selector(".banner:has-text('has ended')", timeout=60_000)

    @staticmethod
    async def _well(office: Office) -> bool:
        return "directory/" not in str(await office.shop.world.ask("alarm.list"))

    @staticmethod
    async def _refused(office: Office) -> bool:
        await asyncio.sleep(2)
        return (await office.ctl("alice", "role", "explain", "me", "scaleNetwork", "shop/app"))[0] == 1
