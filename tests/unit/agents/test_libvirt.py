# SPDX-License-Identifier: AGPL-3.0-or-later
"""Machines of a hypervisor, as far as no libvirt is needed."""

from __future__ import annotations

import asyncio
import copy
import struct
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, create_autospec
from xml.etree import ElementTree

import pytest

import schemas
from agents.libvirt import domain, guest
from agents.libvirt.disks import CONSOLE_LINES, last_lines, unfit
from agents.libvirt.domain import Identity, Spec
from agents.libvirt.hypervisor import Hypervisor
from agents.libvirt.machine import switch_off
from agents.libvirt.participant import WithMachines
from agents.libvirt.settings import Libvirt
from rdmp.enrolment import EnrolmentError, Unanswered
from rdmp.participant import Participant, Refused, Transaction
from release import hostimage

MAKE, REMOVE = schemas.document("agent-operation")["examples"][-2:]
GIVEN = MAKE["prepare"]["machine"]
SPEC, WHO = Spec.parse(GIVEN), Identity("lab", "h3-vm1", 'a "call" <1>')
SETTINGS = Libvirt(bridge="br0", disks=Path("/srv/a&b's"))


def tx(operation: Mapping[str, Any], name: str = "t1", stage: str | None = None) -> Transaction:
    return Transaction(name, 1, 1, operation, 300.0, stage)


def test_a_domain_is_ours_only_with_its_mark_and_the_uuid_that_belongs_to_it() -> None:
    xml = domain.definition(WHO, SPEC, SETTINGS, {})
    assert domain.marked(xml) == WHO
    assert domain.marked(xml.replace(WHO.uuid, replace(WHO, tx="clone").uuid)) is None
    assert domain.marked(xml.replace(domain.MARK, "https://example.org/")) is None


def test_macs_and_macvtaps_follow_from_cluster_and_name_alone() -> None:
    def names(who: Identity) -> set[str]:
        return {who.mac(None), who.mac(0), who.mac(7), who.tap(0), who.tap(7)}

    assert len(names(WHO)) == 5 and len(WHO.tap(7)) <= 15
    assert names(WHO) == names(replace(WHO, tx="t2"))
    assert names(WHO).isdisjoint(names(replace(WHO, cluster="other")) | names(replace(WHO, name="h3-vm2")))


def test_each_card_is_in_the_slot_by_which_the_host_image_names_it_also_when_one_is_missing() -> None:
    tree = ElementTree.fromstring(domain.definition(WHO, SPEC, SETTINGS, {1: False, 7: True}))
    cards = [{part.tag: part.attrib for part in card} for card in tree.iter("interface")]
    found = [(card["mac"]["address"], int(card["address"]["slot"], 16), card.get("link")) for card in cards]
    assert found == [
        (WHO.mac(None), hostimage.SLOTS["mgmt0"], None),
        (WHO.mac(1), hostimage.SLOTS["nic1"], {"state": "down"}),
        (WHO.mac(7), hostimage.SLOTS["nic7"], {"state": "up"}),
    ]


@pytest.mark.parametrize(("magic", "backing", "size", "features", "why"), [
    (b"QFI\xfb", 0, 1 << 30, 0, None),
    (b"\x7fELF", 0, 1 << 30, 0, "is no qcow2 file"),
    (b"QFI\xfb", 528, 1 << 30, 0, "needs another file"),
    (b"QFI\xfb", 0, 1 << 30, 4, "needs another file"),
    (b"QFI\xfb", 0, 3 << 29, 0, "holds a disk of 1.5 GiB"),
])  # fmt: skip
def test_the_header_of_an_image(magic: bytes, backing: int, size: int, features: int, why: str | None) -> None:
    header = struct.pack(">4sIQIIQ", magic, 3, backing, 0, 16, size).ljust(72, b"\0") + struct.pack(">Q", features)
    found = unfit(header, 1)
    assert (found and found.partition(";")[0]) == why


def test_a_console_is_quoted_short_and_harmless() -> None:
    assert last_lines(b"\x1b[0;1;31mFAILED\x1b[0m\x07\r\n\r\nagain\r\nagain\r\n") == ["FAILED", "again"]
    assert last_lines(b"".join(b"%d\n" % number for number in range(100)))[0] == str(100 - CONSOLE_LINES)


async def test_a_host_that_is_no_hypervisor_has_no_machine_and_says_what_to_do() -> None:
    agent = WithMachines(create_autospec(Participant), "h3", None)
    assert await agent.call("machines", {}, AsyncMock()) == {"machines": {}}
    for operation in (MAKE, REMOVE):
        with pytest.raises(Refused, match=r"h3-vm1 on host h3: this host is no hypervisor; .*\[libvirt\]"):
            await agent.prepare(tx(operation))


@pytest.mark.parametrize(("admit", "why"), [
    ({"machine": "h3-vm1", "nodes": ["shop-app-1"]}, "does nothing else"),
    ({"machine": "h3-vm2"}, "does nothing else"),
    ({}, "does nothing else"),
    ({"machine": "../x"}, r"stages\.admit\.machine"),
])  # fmt: skip
async def test_a_transaction_is_about_one_machine_and_nothing_else(admit: dict[str, Any], why: str) -> None:
    hypervisor, operation = create_autospec(Hypervisor), copy.deepcopy(MAKE)
    operation["stages"]["admit"] = admit
    with pytest.raises(Refused, match=why):
        await WithMachines(create_autospec(Participant), "h3", hypervisor).prepare(tx(operation))
    hypervisor.make.assert_not_called()


@pytest.mark.parametrize(("admitted", "in_doubt", "kept"), [
    (True, [], True),
    (False, [tx(MAKE)], True),
    (True, [tx(REMOVE, "t2")], True),
    (True, [tx(REMOVE, "t2", "stop")], False),
])  # fmt: skip
async def test_what_is_kept_after_a_restart(admitted: bool, in_doubt: list[Transaction], kept: bool) -> None:
    nodes, hypervisor = create_autospec(Participant), create_autospec(Hypervisor)
    state = {"machine/h3-vm1": {"spec": GIVEN, "tx": "t1"}} if admitted else {}
    await WithMachines(nodes, "h3", hypervisor).restore(state, in_doubt)
    assert [call.args for call in hypervisor.adopt.call_args_list] == ([(GIVEN, "t1")] if kept else [])
    nodes.restore.assert_awaited_once_with(state, [])


async def test_a_machine_tries_to_join_while_nobody_answers_but_not_after_a_refusal(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    enrol = AsyncMock(side_effect=[Unanswered("no route"), Unanswered("no route"), EnrolmentError("used up")])
    monkeypatch.setattr(guest, "enrol", enrol)
    monkeypatch.setattr(guest, "PAUSE", 0)
    with pytest.raises(EnrolmentError, match="used up"):
        await guest.join({"name": "h3-vm1", "token": "t", "enrolment": ["tls:192.0.2.1:7421"]}, tmp_path)
    assert capsys.readouterr().out.count("no route") == 1


@pytest.mark.parametrize("off", [True, False])
async def test_a_slow_answer_of_libvirt_is_not_held_against_a_machine(off: bool) -> None:
    async def active() -> dict[str, str]:
        await asyncio.sleep(0.01)
        return {} if off else {WHO.uuid: "running"}

    assert await switch_off(WHO, AsyncMock(active=active), 0) is off
