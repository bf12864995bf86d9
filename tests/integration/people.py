# SPDX-License-Identifier: AGPL-3.0-or-later
"""A whole odysseyd at which people sign in."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import tempfile
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from lab.bootstrap import toml
from lab.daemons import script
from odyssey.config import Config
from rdmp import keys
from rdmp.enrolment import Refused, ask_trusted, pki_files
from rdmp.settings import load
from rdmp.tls import Identity, TlsFiles
from tests.directories import password
from tests.integration import test_access
from tests.waiting import until

Json = Mapping[str, Any]
NETOPS = {
    "subjects": ["group/netops"],
    "allow": [
        {"services": ["scaleNetwork"], "platforms": ["shop"], "networks": ["app"]},
        {"services": ["status", "subscribe:*"]},
    ],
}


class Site(test_access.Site):
    """netops may scale shop/app, ask for the status and follow events."""

    async def configure(self, **tables: Json) -> None:
        """Start anew with `[login]` read from a file; `ldap` is `[login.ldap]`, `partner_ldap` that of a realm."""
        login = {"refresh": 0.2, "failure_delay": 0, **tables.pop("login", {})}
        named = {"login." + ("realms." * ("_" in key)) + key.replace("_", "."): one for key, one in tables.items()}
        own = {"cluster": "lab", "state_dir": "/s", "pki_dir": "/p"}
        (file := self.folder / "odysseyd.toml").write_text(toml({"odysseyd": own, "login": login, **named}))
        self.login = load(file, Config).login
        await self.stop()
        await self.start()

    async def say(self, method: str, **params: Any) -> Json:
        return await ask_trusted(self.enrolment, self.authority.bundle, f"login.{method}", params)

    async def enter(self, name: str, *answers: str) -> TlsFiles:
        """Sign in, with the right password unless there are `answers`."""
        key, said = keys.new_key(), await self.say("begin", name=name)
        for answer in answers or (password(name.lower().partition("@")[0]),):
            said = await self.say("finish", name=name, nonce=said["nonce"], csr=keys.request(key), answer=answer)
        return self.installed(name, key, said)

    def installed(self, name: str, key: keys.Key, said: Json) -> TlsFiles:
        folder = Path(tempfile.mkdtemp(dir=self.folder))
        keys.install(folder, Identity("lab", "user", name.lower()), key, said["certificate"], said["ca"])
        return pki_files(folder)

    async def turned_away(self, name: str, *answers: str) -> str:
        with pytest.raises(Refused) as caught:
            await self.enter(name, *answers)
        return caught.value.told

    async def becomes(self, files: TlsFiles, refusal: str | None) -> None:
        async def there() -> bool:
            return await self.refusal(files) == refusal

        await until(there, f"the answer {refusal}")

    async def sessions(self) -> dict[str, list[str]]:
        """The groups of those who are signed in."""
        return {one["subject"]: one["groups"] for one in (await self.ask("session.list"))["sessions"]}

    async def records(self, count: int, **wanted: str) -> list[Json]:
        """The audit records with these fields, once there are so many."""

        async def found() -> list[Json]:
            code, out = await self.ctl("--socket", str(self.folder / "odysseyd.sock"), "audit", "ls", "-n0", "-ojson")
            assert code == 0, out
            mine = [one for one in json.loads(out)["records"] if wanted.items() <= one.items()]
            return mine if len(mine) >= count else []

        return list(await until(found, f"{count} records with {wanted}"))

    async def alarms(self, kind: str) -> list[Json]:
        return [one for one in (await self.ask("alarm.list"))["alarms"] if one["subject"].startswith(f"{kind}/")]

    async def ctl(self, *words: str, typed: str = "", **environment: str) -> tuple[int | None, str]:
        """odysseyctl on a person's machine, which has no socket of odysseyd: exit code, and both outputs."""
        own = {"PATH": os.environ["PATH"], "HOME": f"{self.folder}/home", "ODYSSEY_LAB": f"{self.folder}/none"}
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(
            script("odysseyctl"), *words, stdin=pipe, stdout=pipe, stderr=asyncio.subprocess.STDOUT,
            env=own | environment,
        )  # fmt: skip
        out, _ = await process.communicate(typed.encode())
        return process.returncode, out.decode()

    @property
    def first_time(self) -> tuple[str, ...]:
        """The options of a first sign-in."""
        return "--server", f"127.0.0.1:{self.enrolment.port}", "--ca-pin", self.authority.fingerprint


@contextlib.asynccontextmanager
async def running(**tables: Json) -> AsyncIterator[Site]:
    with tempfile.TemporaryDirectory() as folder:  # short enough for a Unix socket
        site = Site(Path(folder))
        site.roles = {"netops": NETOPS}
        try:
            await site.configure(**tables)
            yield site
        finally:
            await site.leave()
            await site.stop()
