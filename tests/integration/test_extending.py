# SPDX-License-Identifier: AGPL-3.0-or-later
"""What a new service call and a new participant take, shown by a toy of each (the checklists of CONTRIBUTING.md)."""

from __future__ import annotations

import ast
import asyncio
import json
import shutil
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from odyssey.planning.participants import PARTICIPANTS
from odyssey.services import objects, strict
from rdmp.participant import Effect, Refused, Transaction
from rdmp.roles import ROLES
from schemas import loader
from tests.integration.orchestra import INVENTORY, PLATFORM, Orchestra
from tests.integration.toys import participant, service

APP = {"platform": "shop", "Network": {"name": "app"}}


def code_lines(module: ModuleType) -> int:
    """Lines of a module's statements but for imports and docstrings."""
    statements = ast.parse(Path(str(module.__file__)).read_text(encoding="utf-8")).body[1:]
    counted = (one for one in statements if not isinstance(one, ast.Import | ast.ImportFrom))
    return sum((one.end_lineno or 0) - one.lineno + 1 for one in counted)


@pytest.mark.parametrize("toy", [service, participant])
def test_a_toy_takes_less_than_forty_lines(toy: ModuleType) -> None:
    assert 10 < code_lines(toy) < 40


@pytest.fixture
def even_network(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """The service call, added to the class Network and to a copy of the schemas."""
    folder = tmp_path / "schemas"
    shutil.copytree(Path(loader.__file__).parent, folder)
    file = folder / "service-call.schema.json"
    document = json.loads(file.read_text())
    service.describe(document)
    file.write_text(json.dumps(document))
    monkeypatch.setattr(loader, "_FOLDER", folder)
    monkeypatch.setattr(objects.Network, "even", service.even, raising=False)
    caches = [one for one in vars(loader).values() if hasattr(one, "cache_clear")]
    for cache in (strict.services, *caches):
        cache.cache_clear()
    yield
    monkeypatch.undo()
    for cache in (strict.services, *caches):
        cache.cache_clear()


@pytest.fixture
async def orchestra(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Orchestra]:
    monkeypatch.setitem(ROLES, participant.KIND.role, participant.ROLE)
    monkeypatch.setitem(PARTICIPANTS, participant.KIND.role, participant.KIND)
    whole = Orchestra(tmp_path)
    await whole.start()
    await whole.join()
    await whole.serve("setInventory", "inventory", {"document": INVENTORY})
    yield whole
    await whole.leave()
    await whole.stop()


async def grow(orchestra: Orchestra, call: str) -> list[Any]:
    """One node of app more; returns the transactions of the call."""
    answer = await orchestra.serve("addNode", call, {**APP, "Network": {"name": "app", "Node": {"count": 1}}})
    assert answer["state"] == "done", answer
    return list(answer["transactions"])


async def test_a_new_service_call_is_served(even_network: None, orchestra: Orchestra) -> None:
    await orchestra.serve("addPlatform", "shop", {"document": PLATFORM})
    before = len((await orchestra.ask("node.list", platform="shop", network="app"))["nodes"])
    await grow(orchestra, "one")
    answer = await orchestra.serve("evenNetwork", "even", APP)
    assert answer["state"] == "done", answer
    (network,) = [one for one in (await orchestra.ask("network.list"))["networks"] if one["network"] == "app"]
    assert network["admitted"] % 2 == 0 and network["admitted"] >= before
    assert (await orchestra.serve("evenNetwork", "again", APP))["transactions"] == []


async def test_a_new_participant_is_given_its_part_and_holds_up_nobody(orchestra: Orchestra) -> None:
    census = orchestra.members["census"] = participant.Census()
    await orchestra.serve("addPlatform", "shop", {"document": PLATFORM})
    assert census.documents == {}, "it is not there, and nobody needs it"
    await orchestra.join("census")
    await grow(orchestra, "two")
    assert census.documents["census/shop/app"]["nodes"] == 3

    async def refuses(tx: Transaction) -> Effect:
        raise Refused("it has no room")

    willing, census.prepare = census.prepare, refuses  # type: ignore[method-assign]
    await grow(orchestra, "refused")
    assert census.documents["census/shop/app"]["nodes"] == 3, "it went on without"
    census.prepare = willing  # type: ignore[method-assign]
    await orchestra.serve("removeNode", "fewer", {**APP, "Network": {"name": "app", "Node": {"count": 2}}})
    assert census.documents["census/shop/app"]["nodes"] == 2

    async def hangs(tx: Transaction, stage: str) -> Effect:
        await asyncio.Event().wait()
        raise AssertionError

    census.commit = hangs  # type: ignore[method-assign]
    (transaction, *_) = await grow(orchestra, "three")
    assert "not required" in transaction["degraded"]["census"]
