# SPDX-License-Identifier: AGPL-3.0-or-later
"""Hosts have the only copies of a secret: what they must not be told to forget."""

from __future__ import annotations

import asyncio
import contextlib
import sqlite3
from typing import Any

import pytest

from odyssey.orchestrator.couriers import Couriers
from odyssey.orchestrator.steps import StepRunner
from rdmp.rpc import RpcError
from tests.integration.orchestra import HOSTS
from tests.integration.test_secrets import FIRST, KEY, SECOND, World, world
from tests.waiting import until

__all__ = ["world"]


def sql(world: World, statement: str) -> list[Any]:
    with contextlib.closing(sqlite3.connect(world.orchestra.folder / "state/odyssey.db")) as store:
        return store.execute(statement).fetchall()


async def no_notes(world: World) -> None:
    await until(lambda: not sql(world, "SELECT key FROM document WHERE key LIKE 'offer/%'"), "no note is left")


async def one_value(world: World) -> None:
    await until(lambda: all(len(world.vault(host).versions()[KEY]) == 1 for host in HOSTS), "the other is forgotten")


async def test_the_later_of_two_sets_at_once_keeps_its_value(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    transact, once, looked = StepRunner.transact, Couriers.once, asyncio.Event()

    async def look(couriers: Couriers, *arguments: Any) -> bool:
        known, done = KEY in couriers._view.state().secrets, await once(couriers, *arguments)
        if known:
            looked.set()
        return done

    async def slow(runner: StepRunner, tx: str, *arguments: Any) -> Any:
        planned.set()
        if tx == "first.1":
            await until(lambda: all(len(world.vault(host).versions()[KEY]) == 2 for host in HOSTS), "both values")
        else:
            await looked.wait()
        return await transact(runner, tx, *arguments)

    planned = asyncio.Event()
    monkeypatch.setattr(Couriers, "once", look)
    monkeypatch.setattr(StepRunner, "transact", slow)
    first = asyncio.create_task(world.ctl("secret", "set", KEY, "--id", "first", value=FIRST))
    await until(planned.is_set, "the first plan")
    await asyncio.gather(first, world.ctl("secret", "set", KEY, value=SECOND))
    await one_value(world)
    assert world.values() == dict.fromkeys(HOSTS, SECOND.encode())


async def test_a_store_that_was_copied_during_a_set_costs_no_value(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    transact, folder = StepRunner.transact, world.orchestra.folder

    async def copying(*arguments: Any) -> Any:
        sql(world, f"VACUUM INTO '{folder}/copy'")
        return await transact(*arguments)

    await world.ctl("secret", "set", KEY, value=FIRST)
    monkeypatch.setattr(StepRunner, "transact", copying)
    await world.ctl("secret", "set", KEY, value=SECOND)
    await one_value(world)
    await world.orchestra.stop()
    (folder / "copy").replace(folder / "state/odyssey.db")
    await world.orchestra.start()
    await no_notes(world)
    assert world.values() == dict.fromkeys(HOSTS, SECOND.encode())


async def test_no_note_waits_for_a_host_that_got_nothing(world: World) -> None:
    await world.orchestra.leave(HOSTS[0])
    system = {"platform": "_cluster", "Secret": {"name": "any", "version": f"1-{'a' * 16}"}}
    call = {"SYSServiceID": "setSecret", "id": "set", "data": [{"System": system}]}
    with pytest.raises(RpcError, match="no host has taken"):
        await world.orchestra.ask("secret.set", call=call, sealed={HOSTS[0]: "QUJD" * 28})
    await no_notes(world)
