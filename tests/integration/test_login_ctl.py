# SPDX-License-Identifier: AGPL-3.0-or-later
"""odysseyctl on the machine of a person who signs in, and at the socket of whoever gives the rights."""

from __future__ import annotations

import asyncio
import json
import os
import pty
import stat
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from lab.daemons import script
from odyssey.security.ca import CertificateAuthority
from tests.directories import CODE, FreeRadius, Slapd, password
from tests.integration.orchestra import INVENTORY, PLATFORM
from tests.integration.people import Site, running
from tests.waiting import PATIENCE

ALICE = f"{password('alice')}\n"
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")


@pytest.fixture
def slapd(tmp_path: Path) -> Iterator[Slapd]:
    with Slapd(tmp_path / "ldap") as server:
        yield server


@pytest.fixture
async def site(slapd: Slapd) -> AsyncIterator[Site]:
    async with running(ldap=slapd.table()) as whole:
        yield whole


async def at_socket(site: Site, *words: str) -> tuple[int | None, str]:
    return await site.ctl("--socket", str(site.folder / "odysseyd.sock"), *words)


async def test_a_day_of_somebody_who_may_scale_one_network(site: Site) -> None:
    await site.join()
    await site.serve("setInventory", "i", {"document": {**INVENTORY, "quotas": {"shop": {"nodes": 7}}}})
    await site.serve("addPlatform", "p", {"document": PLATFORM})
    code, out = await site.ctl("login", "ALICE", *site.first_time, typed=ALICE)
    assert code == 0 and "user/alice" in out and "netops" in out and "export" not in out, out
    key = site.folder / "home/.config/odyssey/user/key.pem"
    assert stat.S_IMODE(key.stat().st_mode) == 0o600
    assert (await site.ctl("network", "scale", "shop/app", "3"))[0] == 0
    code, out = await site.ctl("network", "scale", "shop/app", "6")
    assert code == 3 and "the quota of shop" in out, out
    code, out = await site.ctl("network", "scale", "shop/db", "2")
    assert code == 3 and "odysseyctl role explain me scaleNetwork shop/db" in out
    code, out = await site.ctl("role", "explain", "me", "scaleNetwork", "shop/db")
    assert code == 1 and "Role netops, held as group/netops, allows it only on shop/app." in out
    assert (await site.ctl("role", "explain", "bob", "status"))[0] == 3
    assert [one["name"] for one in json.loads((await site.ctl("role", "ls", "-ojson"))[1])["roles"]] == ["netops"]
    assert " of 7" in (await at_socket(site, "quota", "ls"))[1]
    assert await site.ctl("logout") == (0, "signed out; 1 session ended\n") and not key.exists()
    assert "odysseyctl login" in (await site.ctl("status"))[1]
    assert (await site.ctl("login", typed=ALICE))[0] == 0, "name, server and CA are remembered"
    done = {(one["service"], one["result"]) for one in await site.records(7, subject="user/alice")}
    assert done >= {("scaleNetwork", "done"), ("scaleNetwork", "refused"), ("session.end", "done")}


async def test_who_has_one_platform_need_not_name_it(site: Site, slapd: Slapd) -> None:
    site.roles["team"] = {"subjects": ["user/bob"], "allow": [{"services": ["*"], "platforms": ["shop"]}]}
    await site.configure(ldap=slapd.table())
    await site.join()
    await site.serve("setInventory", "i", {"document": INVENTORY})
    await site.ctl("login", "bob", *site.first_time, typed=f"{password('bob')}\n")
    assert "--platform; yours: shop" in (await site.ctl("volume", "ls"))[1]
    await site.serve("addPlatform", "p", {"document": PLATFORM})
    web = {"image": "x:1", "health": {"type": "tcp", "port": 1}, "subnet": "10.7.0.0/24"}
    await site.serve("addPlatform", "b", {"document": {"platform": "blog", "networks": {"web": web}}})
    assert "--platform; yours: shop" in (await site.ctl("volume", "rm", "h1/shop-db-2-data"))[1]
    for words in ("platform ls", "network ls", "node ls", "quota ls", "rollout status", "role explain me cp shop-db-1"):
        code, out = await site.ctl(*words.split())
        assert code == 0 and "shop" in out and "blog" not in out, out
    assert "--platform; yours: shop" in (await site.ctl("status"))[1]
    for words, node in (("node show {}", "blog-web-2"), ("node show {}", "blog-web-1"), ("exec {} id", "blog-web-1")):
        _, out = await site.ctl(*words.format(node).split())
        assert out == f"odysseyctl: there is no node {node} (odysseyctl node ls)\n"
    assert "on blog/web" in (await site.records(1, subject="user/bob", service="node.show"))[0]["text"]


async def test_a_sign_in_replaces_the_one_before_and_mends_a_damaged_folder(site: Site) -> None:
    folder = site.folder / "home/.config/odyssey/user"
    for _ in range(2):
        await site.ctl("login", "alice", *site.first_time, typed=ALICE)
    assert len((await site.ask("session.list"))["sessions"]) == 1
    for name in ("key.pem", "cert.pem", "ca.pem", "login.json"):
        (folder / name).write_text("junk")
        assert "odysseyctl login" in (await site.ctl("status"))[1]
        assert (await site.ctl("login", "alice", *site.first_time, typed=ALICE))[0] == 0
    await site.ask("session.end", session="user/alice")
    told = "odysseyctl: the session of user/alice has ended; sign in again: odysseyctl login alice\n"
    code, out = await site.ctl("network", "scale", "shop/app", "2")
    assert code == 3 and out.endswith(told)


async def test_no_password_goes_to_a_ca_that_is_not_known(site: Site) -> None:
    server, other = site.first_time[:2], CertificateAuthority.create(site.folder / "other", "lab")
    code, out = await site.ctl("login", "alice", *server, typed=ALICE)
    assert code == 2 and "--ca-pin" in out
    code, out = await site.ctl("login", "alice", *server, "--ca-pin", other.fingerprint, typed=ALICE)
    assert code == 3 and "nothing was sent" in out
    (site.folder / "home/.config/odyssey/user/ca.pem").write_bytes(other.pem)
    code, out = await site.ctl("login", "alice", *server, typed=ALICE)
    assert code == 3 and "nothing was sent" in out and await site.sessions() == {}
    assert (await site.ctl("login", "alice", *site.first_time, typed=ALICE))[0] == 0


async def test_a_terminal_shows_the_ca_once_and_neither_password_nor_code(tmp_path: Path) -> None:
    with FreeRadius(tmp_path / "radius") as radius:
        async with running(radius=radius.table()) as site:
            ours, theirs = pty.openpty()
            process = await asyncio.create_subprocess_exec(
                "setsid", "--ctty", script("odysseyctl"), "login", "otto", *site.first_time[:2],
                "--pki", tmp_path / "otto", stdin=theirs, stdout=theirs, stderr=theirs,
            )  # fmt: skip
            os.close(theirs)
            shown = ""
            async with asyncio.timeout(PATIENCE):
                for question, answer in (("[y/N]", "y"), ("otto:", password("otto")), ("code:", CODE), ("netops", "")):
                    while question not in shown:
                        shown += (await asyncio.to_thread(os.read, ours, 4096)).decode(errors="replace")
                    os.write(ours, f"{answer}\n".encode())
                assert await process.wait() == 0
            os.close(ours)
            assert site.authority.fingerprint in shown and "longer than" not in shown and CODE not in shown


async def test_logout_of_all_ends_the_session_of_a_lost_laptop(site: Site) -> None:
    lost, bob = await site.enter("alice"), await site.enter("bob")
    await site.ctl("login", "alice", *site.first_time, typed=ALICE)
    assert (await site.ctl("logout", "--all"))[0] == 0
    assert (await site.refusal(lost), await site.refusal(bob)) == ("session_ended", "forbidden")
    await site.ctl("login", typed=ALICE)
    await site.ask("session.end", session="user/alice")
    assert await site.ctl("logout") == (0, "signed out; the session had ended\n")


async def test_the_directory_is_asked_about_somebody_who_has_not_signed_in(site: Site, slapd: Slapd) -> None:
    code, out = await at_socket(site, "role", "explain", "Alice", "scaleNetwork", "shop/app")
    assert code == 0 and "as the directory has them: netops" in out
    code, out = await at_socket(site, "role", "explain", "bob", "scaleNetwork", "shop/app")
    assert code == 1 and "No role names user/bob." in out and "Role netops would allow it" in out
    assert "nobody with uid=zoe" in (await at_socket(site, "role", "explain", "zoe", "status"))[1]
    assert (await at_socket(site, "role", "explain", "group/netops", "status"))[0] == 0
    assert "did you mean scaleNetwork" in (await at_socket(site, "role", "explain", "bob", "scale"))[1]
    services = {one["service"]: one["scope"] for one in (await site.ask("role.list"))["services"]}
    assert services.items() >= {
        "addNode": "network", "addPlatform": "platform", "setSecret": "platform", "useHost": "everything",
        "setInventory": "everything", "exec": "network", "node.show": "network", "status": "everything",
    }.items()  # fmt: skip
    with slapd.away():
        assert "cannot be asked" in (await at_socket(site, "role", "explain", "alice", "status"))[1]


@as_root
async def test_root_at_the_socket_works_whatever_is_configured_or_signed_in(site: Site, slapd: Slapd) -> None:
    site.roles = {"operator": (useless := {"subjects": ["group/it"], "allow": [{"services": ["stats"]}]})}
    site.roles["root"] = useless
    await site.configure(ldap=slapd.table())
    (lab := site.folder / "lab/odysseyd").mkdir(parents=True)
    (lab / "odysseyd.sock").symlink_to(site.folder / "odysseyd.sock")
    here = {"ODYSSEY_LAB": str(lab.parent)}
    code, out = await site.ctl("login", "alice", *site.first_time, typed=ALICE, **here)
    assert code == 0 and "export ODYSSEYCTL_PKI=" in out
    with slapd.away(hung=True):
        assert "operator/local:root" in (await site.ctl("whoami", **here))[1]
        assert "did you mean status" in (await site.alarms("role"))[0]["text"]
        folder = str(site.folder / "home/.config/odyssey/user")
        assert "user/alice" in (await site.ctl("whoami", ODYSSEYCTL_PKI=folder, **here))[1]
