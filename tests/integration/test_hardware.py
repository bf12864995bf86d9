# SPDX-License-Identifier: AGPL-3.0-or-later
"""The lines of docs/hardware.md for a new Open vSwitch, typed as they stand there, bring it to the controller."""

from __future__ import annotations

import asyncio
import re
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from controller.config import Config
from controller.daemon import examine
from controller.openflow.channel import OpenFlowChannel
from controller.openflow.terminator import Terminator
from controller.openflow.tls import switch_context
from odyssey.security.ca import for_switches
from tests.imports import ROOT
from tests.integration.controller_support import PREFIX, OpenVSwitch, Pki, inside
from tests.waiting import until

DOCUMENT = ROOT / "docs/hardware.md"


@pytest.fixture
def switch(tmp_path: Path) -> Iterator[OpenVSwitch]:
    found = OpenVSwitch("new", 60, tmp_path / "new")
    try:
        found.start()
        found.vsctl("del-br", "new")
        for interface in ("eth1", "eth2"):
            inside("new", "ip", "link", "add", interface, "type", "veth")
        yield found
    finally:
        found.stop()
        found.remove()


def documented_lines() -> str:
    """The shell lines of the section, without the installation of packages."""
    section = DOCUMENT.read_text(encoding="utf-8").partition("\n## Open vSwitch\n")[2].partition("\n## ")[0]
    block = re.search(r"```sh\n(.*?)```", section, re.DOTALL)
    assert block is not None and block[1].startswith("apt-get install -y openvswitch-switch\n")
    return block[1].partition("\n")[2]


async def test_the_documented_lines_bring_a_new_switch_to_the_controller(switch: OpenVSwitch, tmp_path: Path) -> None:
    pki, arrived = Pki(tmp_path / "pki"), asyncio.Queue[tuple[str, OpenFlowChannel]]()

    async def connected(name: str, channel: OpenFlowChannel) -> None:
        await arrived.put((name, channel))

    shown = replace(pki.issue("controller", "controller"), key=tmp_path / "key.pem", cert=tmp_path / "cert.pem")
    for file, content in zip((shown.key, shown.cert), for_switches("lab"), strict=True):
        file.touch(0o600)
        file.write_bytes(content)
    terminator = Terminator(
        "lab", switch_context(shown, "1.2"), connected,
        lambda address, reason, _: pytest.fail(f"{address}: {reason}"),
    )  # fmt: skip
    port = await terminator.start("0.0.0.0", 0)
    files, folder = pki.issue("switch", "sw1"), tmp_path / "etc"
    folder.mkdir()
    for file, name in ((files.key, "key.pem"), (files.cert, "cert.pem"), (shown.cert, "controllers.pem")):
        shutil.copy(file, folder / name)
    lines = documented_lines()
    for written, here in (
        ("/etc/openvswitch/odyssey", str(folder)),
        ("192.0.2.1:6653", f"{switch.controller_address}:{port}"),
        ("fail_mode=secure", "fail_mode=secure datapath_type=netdev"),  # a kernel may lack Open vSwitch's module
    ):
        assert written in lines
        lines = lines.replace(written, here)
    command = ["ip", "netns", "exec", f"{PREFIX}new", "env", f"OVS_RUNDIR={switch.directory}", "sh", "-euc", lines]
    try:
        await asyncio.to_thread(subprocess.run, command, check=True, timeout=60)
        async with asyncio.timeout(20):
            name, channel = await arrived.get()
        assert (name, channel.datapath_id) == ("sw1", 1)
        ports = {state.number: state.name for state in await channel.read_ports()}
        assert (ports[1], ports[2]) == ("eth1", "eth2")
        assert switch.vsctl("get-fail-mode", "odyssey").strip() == "secure"
    finally:
        await terminator.stop()


async def test_a_switch_that_trusts_only_its_controller_obeys_no_agent(switch: OpenVSwitch, tmp_path: Path) -> None:
    pki, heard = Pki(tmp_path / "pki"), list[str]()
    own = pki.issue("controller", "controller")
    config, folder = Config(orchestrators=(), pki_dir=own.ca.parent), own.ca.parent.with_name("openflow")
    assert [one.result for one in await examine(config)] == ["warning"]
    folder.mkdir()
    assert [one.result for one in await examine(config)] == ["fault"]
    line = re.search(r"^openssl req .*", (ROOT / "docs/security.md").read_text(encoding="utf-8"), re.MULTILINE)
    assert line is not None
    await asyncio.to_thread(subprocess.run, ["sh", "-c", line[0]], check=True, cwd=folder, capture_output=True)
    assert [one.result for one in await examine(config)] == ["ok"]

    async def connected(name: str, _channel: OpenFlowChannel) -> None:
        heard.append(name)

    switch.vsctl("add-br", "new", "--", "set", "bridge", "new", "datapath_type=netdev", "protocols=OpenFlow13")
    usual, thief = pki.issue("switch", "sw1"), pki.issue("agent", "h1")
    pinned = replace(usual, ca=folder / "cert.pem")
    turns = (usual, thief, "sw1"), (pinned, thief, "does not trust"), (pinned, config.for_switches(own), "sw1")
    for trust, files, expected in turns:
        terminator = Terminator("lab", switch_context(files, "1.2"), connected, lambda _, why, __: heard.append(why))
        try:
            switch.set_controller(trust, await terminator.start("0.0.0.0", 0))
            await until(lambda: heard)
        finally:
            await terminator.stop()
        assert expected in heard[0]
        heard.clear()
