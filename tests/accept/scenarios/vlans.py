# SPDX-License-Identifier: AGPL-3.0-or-later
"""A cluster behind switches with one table, in which all nodes that serve hang on real VLAN interfaces.

Their host is emulated and slow: so they are of busybox, and are asked seldom.
"""

from __future__ import annotations

import asyncio
import json
import tempfile
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any

from lab import Lab
from lab.demo.load import Load
from lab.demo.world import World
from tests.accept import tagging
from tests.accept.faults import CHANGEOVER, MOVE, REROUTE, CableDeaf, CablePulled, Fault, SwitchOff
from tests.accept.scenario import Note, Options, Report, Scenario
from tests.accept.scenarios.single_table import SingleTable, well
from tests.accept.tagging.guest import Guest
from tests.e2e.cases.platforms import Document, network, platform, ports
from tests.integration.agent_support import WEB, web_archive

HOST, SERVICE = "h3", "172.16.80.1"
URL = f"http://{SERVICE}:8080/healthz"
RATE = 2.0  # requests a second of each client
BROKEN = 25.0  # s for which a fault lasts: far longer than a request waits
_SERVE = "trap exit TERM; httpd -f -p 8080 & wait"


def document() -> Document:
    """`web` serves; `far` asks it from another host, `near` from another VLAN of its own."""
    common = {"image": WEB, "command": ["sh", "-c", _SERVE], "resources": {"cpus": 1, "memoryMiB": 64}}
    common["health"] = {"type": "tcp", "port": 8080, "interval": 2, "timeout": 10, "deadline": 120}
    none, asks = {"min": 0, "max": 4, "count": 0}, {"web": ports(8080)}
    return platform(
        "vlans",
        web=network(80, **common, vlan=180, scale=none, service={"address": SERVICE}, exposedTo={"edge": ports(8080)}),
        far=network(81, **common, vlan=181, dependsOn=asks),
        near=network(82, **common, vlan=182, scale=none, dependsOn=asks),
    )


class Vlans(Scenario):
    """See the text at the top of this file."""

    name = "vlans"
    title = "a host on Debian's own kernel, with real VLAN interfaces, serves, scales and changes over behind one table"

    def prepare(self, lab: Lab, options: Options) -> None:
        tagging.tag(lab)

    async def run(self, lab: Lab, options: Options, note: Note) -> Report:
        measured: dict[str, Any] = {}
        violations = []
        with tempfile.TemporaryDirectory(prefix="accept-") as folder:
            world, guest = World(lab, document()), Guest(lab, HOST, Path(folder))
            client = await _start(world, guest, Path(folder))
            ask = partial(Load, urls=[URL], rate=RATE)
            for name, (step, seconds) in _steps(world).items():
                async with ask(lab.netns("edge")) as edge, ask(client) as far:
                    await edge.reaches("start", 2)
                    begun = time.monotonic()
                    await step()
                    await well(world)
                    counts = [await edge.finish(), await far.finish()]
                sent, lost = sum(one.sent for one in counts), sum(one.failed for one in counts)
                measured[name] = {"sent": sent, "lost": lost, "s": round(time.monotonic() - begun)}
                violations += [f"{name} lost {one.failures[:3]}" for one in counts if one.failed > seconds * RATE]
                note(f"{name}: {measured[name]}")
            if "link del dev eth0.182" not in guest.log.read_text(encoding="utf-8", errors="replace"):
                violations.append(f"eth0.182 did not go with its last node; see {guest.log}")
        return Report(measured, tuple(violations))


async def _start(world: World, guest: Guest, folder: Path) -> Path:
    """Start `far` on another host, then let all new nodes go to the guest; returns the namespace of `far`."""
    images = await asyncio.to_thread(_load_image, world.lab, folder)
    await tagging.apply(world, SingleTable.profiles, folder)
    await world.ctl("host", "cordon", HOST)
    (folder / "platform.json").write_text(json.dumps(world.document), encoding="utf-8")
    await world.ctl("platform", "apply", str(folder / "platform.json"))
    client = next(one.namespace for one in await world.stations() if one.network == "far")
    await asyncio.to_thread(guest.boot, images)
    for host in world.lab.settings.hosts:
        await world.ctl("host", "uncordon" if host == HOST else "cordon", host)
    await well(world)
    await world.ctl("network", "scale", "vlans/web", "2")
    return client


def _load_image(lab: Lab, folder: Path) -> Path:
    files, images, engine = folder / "files.tar", folder / "images.tar", lab.engines[HOST].api
    files.write_bytes(web_archive())
    engine.import_rootfs(files, WEB)
    engine.save((WEB,), images)
    lab.load_image(images)
    return images


def _steps(world: World) -> dict[str, tuple[Callable[[], Awaitable[object]], float]]:
    """What is done in turn, each with the seconds for which it may lose requests."""
    deaf = CableDeaf(world.lab, HOST, 0, from_host=False)
    return {
        "scale up": (partial(world.ctl, "network", "scale", "vlans/web", "3"), MOVE),
        "scale down": (partial(world.ctl, "network", "scale", "vlans/web", "1"), MOVE),
        "cable": (partial(_suffer, CablePulled(world.lab, HOST, 0)), REROUTE),
        "switch": (partial(_suffer, SwitchOff(world.lab, "sw2")), REROUTE),
        "fibre": (partial(_suffer, deaf), deaf.hidden),
        "another VLAN": (partial(world.ctl, "run", "vlans/near", "--", "wget", "-qO-", URL), 0),
    }


async def _suffer(fault: Fault) -> None:
    await asyncio.to_thread(fault.strike)
    await asyncio.sleep(BROKEN)
    await asyncio.to_thread(fault.heal)
    await asyncio.sleep(CHANGEOVER)
