# SPDX-License-Identifier: AGPL-3.0-or-later
"""The experiments of a probe that let frames through the tables, and look at what became of them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from controller.compile.evaluate import Packet, matches
from controller.entries.changes import FlowChange
from controller.entries.flows import ETH_ARP, ETH_IPV4, ETH_IPV6, ClearInPort, FlowEntry, Output, OutputInPort, match
from controller.probe.findings import BARRIER, IN_PORT, MISS, REFLECTS, SOME_PORTS, Answer, Finding, outcome, word
from controller.probe.plan import BELOW, COOKIE, TABLE, Plan
from controller.probe.switch import LOOK_SECONDS, ProbedSwitch
from controller.switches.channel import ChannelError
from controller.switches.device import FROM_CONTROLLER

PACKETS = 50  # of an experiment; so many that other traffic of a moment does not hide them
ROUNDS = 20
LISTEN_SECONDS = 0.5  # how long other traffic of a port is watched
SEE_SECONDS = 2.0  # how long a port's counter may take to show what was sent
NO_PORT = "no port of ours is up to send a packet from"
NOT_THROUGH = "packets of the controller do not go through the table"


class PacketExperiments:
    """Each method holds for one experiment; the switch is swept after it.  All raise ChannelError."""

    def __init__(self, switch: ProbedSwitch, plan: Plan) -> None:
        self._switch = switch
        self._device = switch.device
        self._plan = plan

    async def barrier(self) -> list[Finding]:
        """A packet right after the answer to a barrier must meet what stood before the barrier."""
        if self._plan.port is None:
            return [Finding(BARRIER, "unknown", NO_PORT)]
        below = []
        for number in range(ROUNDS):
            entry = self._plan.numbered(number)
            below.append(replace(entry, priority=BELOW))
            await self._switch.add([below[-1], entry])
            await self._device.inject(self._plan.port, self._plan.frame(number), 1)
            await self._device.attempt([FlowChange("-", entry)])
            await self._device.inject(self._plan.port, self._plan.frame(number), 1)
        held = {one.entry for one in await self._switch.read()}
        if not held & set(below):
            return [Finding(BARRIER, "unknown", "the entries of the experiment are not held")]
        counts = await self._switch.counted(below, lambda counts: sum(counts) >= ROUNDS)
        met = sum(count == 1 for count in counts)
        detail = f"{met} of {ROUNDS} packets met the tables as they were after an addition and a deletion"
        if not any(counts):
            await self._device.inject(self._plan.port, self._plan.frame(0), 1)
            if await self._switch.counted(below[:1], _all(1)) == [0]:
                return [Finding(BARRIER, "unknown", NOT_THROUGH)]
        return [Finding(BARRIER, word(met == ROUNDS), detail)]

    # What leaves

    async def reflects(self) -> list[Finding]:
        """Send frames back out of the port on which they came in, in both ways that pipelines do it."""
        port = self._plan.port
        if port is None:
            return [Finding(REFLECTS, "unknown", NO_PORT)]
        ways = {
            "output to IN_PORT": (OutputInPort(),),
            "output after in_port is cleared": (ClearInPort(), Output(port)),
        }
        details, answers = [], []
        for number, (name, actions) in enumerate(ways.items()):
            answer, detail = await self._reflects_by(port, number, self._plan.numbered(number, *actions))
            answers.append(answer)
            details.append(f"{name}: {answer} ({detail})")
        found: Answer = "yes" if "yes" in answers else "unknown" if "unknown" in answers else "no"
        return [Finding(REFLECTS, found, "; ".join(details))]

    async def _reflects_by(self, port: int, number: int, entry: FlowEntry) -> tuple[Answer, str]:
        if refused := await self._switch.add([entry]):
            return outcome(refused[0]), refused[0].text
        answers, sent = await self._left(port, self._plan.frame(number), [port])
        [hit] = await self._switch.counted([entry], _all(PACKETS))
        detail = f"{hit} of {PACKETS} packets met the entry, port {port} sent {sent[port]}"
        if hit < PACKETS:
            return "unknown", f"{detail}: {NOT_THROUGH}"
        return answers[port], f"{detail}, with other traffic" if answers[port] == "unknown" else detail

    async def _left(
        self, ingress: int, frame: bytes, ports: Sequence[int]
    ) -> tuple[Mapping[int, Answer], Mapping[int, int]]:
        """Let frames in; returns for each port whether they left there, and how many packets did."""
        first = await self._switch.sent()
        await asyncio.sleep(LISTEN_SECONDS)
        before = await self._switch.sent()
        await self._device.inject(ingress, frame, PACKETS)
        waited = 0.0
        while True:
            await asyncio.sleep(LOOK_SECONDS)
            waited += LOOK_SECONDS
            now = await self._switch.sent()
            sent = {port: now.get(port, 0) - before.get(port, 0) for port in ports}
            # Other traffic goes on meanwhile: as much as was seen before.
            noise = {port: before.get(port, 0) - first.get(port, 0) for port in ports}
            answers = {port: _left_there(sent[port], noise[port] * waited / LISTEN_SECONDS) for port in ports}
            if "yes" in answers.values() or waited >= SEE_SECONDS:
                return answers, sent

    # What no entry matches

    async def miss(self) -> list[Finding]:
        """Let frames in that meet no entry: as if the controller's port were the ingress port, which none names."""
        control = self._plan.numbered(0)
        if refused := await self._switch.add([control]):
            return [Finding(MISS, "unknown", refused[0].text)]
        await self._device.inject(FROM_CONTROLLER, self._plan.frame(0), PACKETS)
        [hit] = await self._switch.counted([control], _all(PACKETS))
        if hit < PACKETS:
            return [Finding(MISS, "unknown", f"{hit} of {PACKETS} packets met an entry: {NOT_THROUGH}")]
        ports = sorted(await self._switch.sent())
        kinds = {f"of VLAN {self._plan.vlan}": True, "without a tag": False}
        await self._uncover([self._plan.packet(1, FROM_CONTROLLER, tagged=tagged) for tagged in kinds.values()])
        unsure: set[int] = set()
        for kind, tagged in kinds.items():
            answers = await self._forwarded(self._plan.frame(1, tagged=tagged), ports)
            if out := [port for port, answer in answers.items() if answer == "yes"]:
                return [Finding(MISS, "forwards", f"frames {kind} that met no entry left {_ports(out)}")]
            unsure |= {port for port, answer in answers.items() if answer == "unknown"}
        if unsure:
            return [Finding(MISS, "unknown", f"other traffic on {_ports(sorted(unsure))} hides it")]
        return [Finding(MISS, "drops", f"{PACKETS} frames {' and as many '.join(kinds)} left no port")]

    async def _forwarded(self, frame: bytes, ports: Sequence[int]) -> Mapping[int, Answer]:
        """Tell by which ports a frame leaves.

        On many ports other traffic may begin just then: where something left, the frame is let in once more.
        """
        answers, _ = await self._left(FROM_CONTROLLER, frame, ports)
        if perhaps := [port for port, answer in answers.items() if answer != "no"]:
            answers, _ = await self._left(FROM_CONTROLLER, frame, perhaps)
        return answers

    async def _uncover(self, packets: Sequence[Packet]) -> None:
        """Take away until the end what stands below everything and drops, so that the device's own miss is met.

        Other entries drop in its place whatever comes in at a port.  Some ports cannot be matched: so also by what most
        frames carry, as far as the device takes that.  They stand in the middle of the gap above it, where others
        hardly have entries that they could replace.
        """
        held = await self._switch.held()
        lowest = [entry for entry in held if entry.table == TABLE and any(matches(entry.match, one) for one in packets)]
        if any(entry.actions for entry in lowest):
            raise ChannelError("entries of ours forward frames of the controller")
        if not lowest:
            return
        ports = [match(in_port=port.number) for port in await self._switch.channel.read_ports()]
        kinds = [match(eth_type=kind) for kind in (ETH_IPV4, ETH_IPV6, ETH_ARP)]
        top = max(entry.priority for entry in lowest)
        above = min((one.priority for one in held if one.table == TABLE and one.priority > top), default=BELOW)
        priority = (top + above) // 2
        instead = [FlowEntry(TABLE, priority, what, (), COOKIE) for what in (*ports, *kinds)]
        refused = await self._switch.add(instead)
        if why := next((refused[number] for number in range(len(ports)) if number in refused), None):
            raise ChannelError(f"the lowest entry stays where it is: {why}")
        await self._switch.lend(lowest)

    # Where it comes in

    async def in_port(self) -> list[Finding]:
        """On each port of ours that is up, an entry for frames of that port must be met, and not the one below it."""
        ports = self._plan.ports
        if not ports:
            return [Finding(IN_PORT, "unknown", NO_PORT)]
        below = [replace(self._plan.numbered(number), priority=BELOW) for number in range(len(ports))]
        above = [self._plan.numbered(number, ingress=port) for number, port in enumerate(ports)]
        refused = await self._switch.add([*above, *below])
        for number, port in enumerate(ports):
            await self._device.inject(port, self._plan.frame(number), ROUNDS)
        counts = await self._switch.counted([*above, *below], lambda counts: sum(counts) >= ROUNDS * len(ports))
        answers: dict[int, Answer] = {}
        for number, port in enumerate(ports):
            met, passed = counts[number], counts[number + len(ports)]
            seen = met + passed >= ROUNDS
            tried = outcome(refused.get(number))
            answers[port] = tried if tried != "yes" else "no" if passed else "yes" if seen else "unknown"
        return [_by_ports(answers, str(next(iter(refused.values()), "")))]


def _by_ports(answers: Mapping[int, Answer], why: str) -> Finding:
    by_answer = {answer: [port for port, one in answers.items() if one == answer] for answer in set(answers.values())}
    wrong, unsure = by_answer.get("no", []), by_answer.get("unknown", [])
    if wrong:
        found = "no" if len(wrong) == len(answers) else SOME_PORTS
        detail = f"entries that match {_ports(wrong)} are not met" + (f": {why}" if why else "")
    elif unsure:
        found, detail = "unknown", f"at {_ports(unsure)} {NOT_THROUGH}"
    else:
        found, detail = "yes", f"at {_ports(list(answers))}, by packets of the controller"
    return Finding(IN_PORT, found, detail, ports=answers)


def _all(least: int) -> Callable[[Sequence[int]], bool]:
    return lambda counts: all(count >= least for count in counts)


def _left_there(sent: int, others: float) -> Answer:
    """Tell whether the frames of an experiment are among what a port ``sent``, ``others`` of which are not."""
    if sent >= PACKETS and others < PACKETS / 2:
        return "yes"
    return "no" if sent <= others + PACKETS / 10 else "unknown"


def _ports(numbers: Sequence[int]) -> str:
    return f"port{'' if len(numbers) == 1 else 's'} {', '.join(map(str, numbers))}"
