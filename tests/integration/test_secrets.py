# SPDX-License-Identifier: AGPL-3.0-or-later
"""Secrets from `odysseyctl secret set` to the files of hosts, through a whole odysseyd that may see none of them."""

from __future__ import annotations

import asyncio
import base64
import copy
import logging
import os
import sys
from collections.abc import AsyncIterator, Mapping
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from agents.vault import METHODS, SecretError, Vault
from odyssey.model.faults import fault
from odyssey.orchestrator.steps import StepRunner
from odyssey.planning.goals import SecretGoal
from odyssey.planning.steps import PlanRefused
from rdmp.enrolment import pki_files
from rdmp.participant import Effect, Refused, Transaction
from rdmp.rpc import RpcError
from tests.integration.orchestra import HOSTS, INVENTORY, PLATFORM, Orchestra, Recorder
from tests.integration.test_orchestrator_roles import somebody
from tests.unit.planning.worlds import network, platform
from tests.waiting import until

KEY = "shop/db-password"
FIRST, SECOND = "correct-horse-battery", "staple-and-more-words"
Json = Mapping[str, Any]


class Keeper(Recorder):
    """A host with the real vault, which starts no node whose secrets it lacks."""

    vault: Vault
    given: dict[str, bytes]
    salts = True
    """False: as the release before."""

    async def prepare(self, tx: Transaction) -> Effect:
        for node in (tx.operation["prepare"] or {}).get("start", ()):
            for name, version in node.get("secretVersions", {}).items():
                self.given[node["node"]] = self.vault.value(f"{node['platform']}/{name}", version)
                if self.given[node["node"]] == b"wrong":
                    raise Refused("exit code 1")
        return await super().prepare(tx)

    async def call(self, method: str, params: Json, progress: Any) -> Json:
        if method in METHODS:
            if not self.salts and {"commitment", "salt"} & params.keys():
                raise RpcError("bad_request", "unknown field")
            try:
                told = self.vault.answer(method, params)
            except SecretError as error:
                raise RpcError("failed", str(error)) from error
            return {name: one for name, one in told.items() if self.salts or name != "commitments"}
        if method == "check":  # whether the successor of a node with a volume could start
            return {"reasons": []}
        answer = await super().call(method, params, progress)
        return {**answer, "versions": self.vault.versions()} if method == "holdings" else answer


class World:
    """A cluster, and an operator at a shell."""

    def __init__(self, folder: Path) -> None:
        self.orchestra = Orchestra(folder)
        for host in HOSTS:
            keeper = self.orchestra.members[host] = Keeper(host)
            keeper.vault, keeper.given = self.vault(host), {}

    def vault(self, host: str) -> Vault:
        folder = self.orchestra.folder / "members" / host
        return Vault(folder / "secrets", pki_files(folder))

    def values(self) -> dict[str, bytes]:
        """The newest value of each host that has one."""
        held = {host: self.vault(host).versions().get(KEY) for host in HOSTS}
        return {host: self.vault(host).value(KEY, versions[-1]) for host, versions in held.items() if versions}

    def given(self) -> dict[str, bytes]:
        """What each node started with."""
        return {node: value for host in HOSTS for node, value in self.orchestra.members[host].given.items()}

    async def ctl(self, *arguments: str, value: str = "", code: int = 0) -> str:
        """What odysseyctl tells people."""
        folder = self.orchestra.folder
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-c", "from odyssey.cli import main; main()", "--socket", str(folder / "odysseyd.sock"),
            *arguments, env={**os.environ, "ODYSSEYCTL_CA": str(folder / "ca")},
            stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT,
        )  # fmt: skip
        out, _ = await process.communicate(value.encode())
        assert process.returncode == code, out.decode()
        return out.decode()

    async def apply(self) -> None:
        document = copy.deepcopy(PLATFORM)
        for one in document["networks"].values():
            one["update"] = {"soak": 0}
        answer = await self.orchestra.serve("addPlatform", "apply", {"document": document})
        assert answer["state"] == "done", answer


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    world = World(tmp_path)
    world.orchestra.roles = {
        "bank": {"subjects": ["operator/bank"], "allow": [{"services": ["*"], "platforms": ["bank"]}]},
        "operator": {"subjects": ["operator/local:*"], "allow": [{"services": ["*"]}]},
    }
    await world.orchestra.start_without_grace()
    await world.orchestra.join()
    await world.orchestra.serve("setInventory", "inventory", {"document": INVENTORY})
    yield world
    await world.orchestra.leave()
    await world.orchestra.stop()


async def test_a_new_value_replaces_the_nodes_and_reaches_hosts_that_were_away(world: World) -> None:
    told = await world.ctl("secret", "set", KEY, value=FIRST)
    assert f"no network names {KEY} yet" in told
    assert set(world.values().values()) == {FIRST.encode()}
    await world.apply()
    users = {node for node, value in world.given().items() if value == FIRST.encode()}
    assert users == set(world.given()) and users
    await until(lambda: len(world.values()) == len(HOSTS), "all hosts that may need it have it")
    assert "nothing to change" in await world.ctl("secret", "set", KEY, value=FIRST)

    away = HOSTS[-1]
    await world.orchestra.leave(away)
    setting = asyncio.create_task(world.ctl("secret", "set", KEY, value=SECOND))  # ends once its nodes are new, too
    await until(lambda: SECOND.encode() in world.given().values(), "a node has the new value")
    shown = await world.orchestra.ask("secret.list", platform="shop")
    (one,) = [item for item in shown["secrets"] if item["secret"] == KEY]
    assert one["version"].startswith("2-") and one["missing"] == [away] and "shop/db" in one["networks"]
    assert world.values()[away] == FIRST.encode()
    await world.orchestra.join(away)
    await until(lambda: world.values()[away] == SECOND.encode(), "the host that was away has the new value")
    assert f"{away} will get it when back" in await setting
    assert set(world.given().values()) >= {SECOND.encode()}


async def test_a_value_that_is_set_back_replaces_no_node_that_has_it(world: World) -> None:
    await world.ctl("secret", "set", KEY, value=FIRST)
    db = network(1, stateful={"volume": "/a"}, secrets={"db-password": "/pw"}, update={"soak": 0}, drain={"timeout": 0})
    document = {"document": platform({"db": db | {"image": PLATFORM["networks"]["db"]["image"]}})}
    await world.orchestra.serve("addPlatform", "apply", document)
    await world.ctl("secret", "set", KEY, value="wrong", code=4)
    for host in HOSTS:
        world.orchestra.members[host].given.clear()
    await world.ctl("secret", "set", KEY, value=FIRST)
    assert "nothing to change" in await world.ctl("secret", "set", KEY, value=FIRST)
    assert (await world.orchestra.serve("addPlatform", "again", document))["state"] == "done"
    assert not world.given()


async def test_a_refused_value_stays_on_no_host(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    await world.ctl("secret", "set", KEY, value=FIRST)
    before = world.values()
    monkeypatch.setattr(SecretGoal, "plan", Mock(side_effect=PlanRefused(fault("$", "a paused update", "none"))))
    for value in (SECOND, FIRST):
        assert "a paused update" in await world.ctl("secret", "set", KEY, value=value, code=3)
        assert world.values() == before


async def test_a_value_that_broke_off_is_forgotten_after_a_restart_and_no_other(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await world.ctl("secret", "set", KEY, value=FIRST)
    before, orchestra = world.values(), world.orchestra
    away = min(before)

    async def breaks(*_: object) -> None:
        await orchestra.leave(away)
        raise RpcError("failed", "it broke off")

    with monkeypatch.context() as patched:
        patched.setattr(StepRunner, "transact", breaks)
        await world.ctl("secret", "set", KEY, "--id", "second", value=SECOND, code=4)
    await orchestra.stop()
    unknown = orchestra.folder / "members" / away / "secrets/shop/other" / f"1-{'a' * 16}"
    unknown.parent.mkdir()
    unknown.write_text("set after the store was copied")
    assert world.values()[away] == SECOND.encode()
    await orchestra.start()
    await orchestra.join(away)
    await until(lambda: all(len(world.vault(host).versions()[KEY]) == 1 for host in before), "it is forgotten")
    assert "without --id" in await world.ctl("secret", "set", KEY, "--id", "second", value=SECOND, code=3)
    assert world.values() == before and unknown.exists()


async def test_a_value_stays_while_its_call_goes_on_unwatched(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    gate, transact = asyncio.Event(), StepRunner.transact

    async def slow(*arguments: Any) -> Any:
        await gate.wait()
        return await transact(*arguments)

    monkeypatch.setattr(StepRunner, "transact", slow)
    monkeypatch.setattr("odyssey.orchestrator.work.Work.watch", Mock(side_effect=RpcError("refused", "not watched")))
    await world.ctl("secret", "set", KEY, value=FIRST, code=3)
    gate.set()
    assert set(world.values().values()) == {FIRST.encode()}


async def test_a_secret_goes_only_when_nobody_names_it_and_then_from_all_hosts(world: World) -> None:
    await world.ctl("secret", "set", KEY, value=FIRST)
    await world.apply()
    await until(lambda: len(world.values()) == len(HOSTS), "all hosts have it")
    assert "shop/db" in await world.ctl("secret", "rm", KEY, code=3)
    await world.orchestra.serve("removePlatform", "rm", {"platform": "shop"})
    away = HOSTS[0]
    await world.orchestra.leave(away)
    await world.ctl("secret", "rm", KEY)
    await until(lambda: set(world.values()) == {away}, "all hosts that are there forget it")
    await world.orchestra.join(away)
    await until(lambda: not world.values(), "the last one forgets it")


async def test_odysseyd_and_journals_hold_no_value(world: World, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG)
    await world.ctl("secret", "set", KEY, value=FIRST)
    await world.apply()
    await world.ctl("secret", "set", KEY, value=SECOND)
    await until(lambda: set(world.values().values()) == {SECOND.encode()} and len(world.values()) == len(HOSTS), KEY)
    await world.orchestra.leave()
    await world.orchestra.stop()
    files = [path for path in world.orchestra.folder.rglob("*") if path.is_file() and "/secrets/" not in str(path)]
    seen = b"".join(path.read_bytes() for path in files) + caplog.text.encode()
    assert b"db-password" in seen
    for value in (FIRST.encode(), SECOND.encode()):
        assert value not in seen and base64.b64encode(value)[:-4] not in seen


async def test_the_owner_of_another_platform_neither_sets_nor_sees_nor_removes_a_secret(world: World) -> None:
    await world.ctl("secret", "set", KEY, value=FIRST)
    sealed = {HOSTS[0]: base64.b64encode(b"x" * 100).decode()}
    system = {"platform": "shop", "Secret": {"name": "db-password", "version": "9-" + "a" * 16}}
    call = {"SYSServiceID": "setSecret", "id": "x", "data": [{"System": system}]}
    removal = {"platform": "shop", "Secret": {"name": "db-password"}}
    async with somebody(world.orchestra, "bank", "operator") as client:
        for method, params in (
            ("secret.set", {"call": call, "sealed": sealed}),
            ("secret.hosts", {"platform": "shop", "secret": "db-password"}),
            ("secret.list", {"platform": "shop"}),
            ("secret.list", {}),
            ("secret.hosts", {"platform": "_cluster", "secret": "hub"}),
            ("service.call", {"SYSServiceID": "removeSecret", "id": "y", "data": [{"System": removal}]}),
        ):
            with pytest.raises(RpcError) as refused:
                await client.call(method, params)
            assert refused.value.code == "forbidden", method
        assert (await client.call("secret.list", {"platform": "bank"}))["secrets"] == []


async def test_an_old_value_is_no_new_version(world: World) -> None:
    """As odysseyd might: what was sealed once is sent again under the next number."""
    sent: list[Json] = []
    hub = world.orchestra.hub
    assert hub is not None
    passed = hub.call

    async def listening(peer: str, method: str, params: Json, *more: Any) -> Json:
        sent.extend([params] if method == "keep_secret" else [])
        return await passed(peer, method, params, *more)

    hub.call = listening  # type: ignore[method-assign, assignment]
    await world.ctl("secret", "set", KEY, value=FIRST)
    old = sent[0]
    for changed in ({"version": "2-" + "a" * 16}, {"secret": "shop/api-key"}):
        for host in HOSTS:
            with pytest.raises(Exception, match="not sealed for"):
                await passed(host, "keep_secret", {**old, **changed}, 5.0)
    assert {name for host in HOSTS for name in world.vault(host).versions()} == {KEY}


@pytest.mark.parametrize("first", ["forges", "is of the release before"])
async def test_a_host_gets_the_value_that_was_set_from_one_that_can_prove_it(world: World, first: str) -> None:
    world.orchestra.members["h1"].salts = first == "forges"
    await world.orchestra.leave("h3")
    await world.ctl("secret", "set", "_cluster/hub", value=FIRST)
    (version,) = world.vault("h1").versions()["_cluster/hub"]
    (world.orchestra.folder / "members/h1/secrets/_cluster/hub" / version).write_text("forged")
    await world.orchestra.join("h3")
    await until(lambda: world.vault("h3").versions(), "the host that was away has it")
    assert world.vault("h3").value("_cluster/hub", version) == FIRST.encode()


async def test_a_value_that_only_hosts_of_the_release_before_took_is_handed_on_unchecked(world: World) -> None:
    for host in ("h1", "h2"):
        world.orchestra.members[host].salts = False
    await world.orchestra.leave("h3")
    assert "no host can tell a forged value" in await world.ctl("secret", "set", "_cluster/hub", value=FIRST)
    await world.orchestra.join("h3")
    await until(lambda: world.vault("h3").versions(), "the host that was away has it")
