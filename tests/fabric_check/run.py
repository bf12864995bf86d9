# SPDX-License-Identifier: AGPL-3.0-or-later
"""Runs many cases and counts."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any

from controller.intent.fabric import IntentRefused
from tests.fabric_check.case import Case, Mismatch
from tests.fabric_check.cases import Shape
from tests.fabric_check.failures import Failures
from tests.fabric_check.openvswitch import OpenVSwitch

MOST_ACCOUNTS = 20
SETS_TO_TRACE = 6
#: A profile that refuses everything would else be tried for ever, without a word.
MOST_REFUSED_IN_A_ROW = 200


@dataclass(frozen=True, slots=True)
class Effort:
    """How much to try in each case; ``traces`` is the number of packets that Open vSwitch is asked about."""

    packets: int = 300
    traces: int = 0
    failures: bool = False


@dataclass(slots=True)
class Report:
    """What was tried and what was wrong; ``delivered`` are the packets that had to arrive somewhere.

    ``by_verdict`` counts packets by what they are, in the words of the oracle.
    """

    cases: int = 0
    packets: int = 0
    delivered: int = 0
    traces: int = 0
    failures: int = 0
    refused: int = 0
    by_profile: dict[str, int] = field(default_factory=dict)
    by_verdict: Counter[str] = field(default_factory=Counter)
    mismatches: list[Mismatch] = field(default_factory=list)

    def to_json(self) -> dict[str, Any]:
        """Return it as JSON."""
        return {
            "cases": self.cases,
            "packets": self.packets,
            "mismatches": len(self.mismatches),
            "delivered": self.delivered,
            "traces": self.traces,
            "failures": self.failures,
            "refused": self.refused,
            "byProfile": dict(sorted(self.by_profile.items())),
            "byVerdict": dict(self.by_verdict.most_common()),
            "accounts": [{"seed": one.seed, "account": str(one)} for one in self.mismatches[:MOST_ACCOUNTS]],
        }

    def __str__(self) -> str:
        head = f"{self.cases} cases, {self.packets} packets ({self.delivered} to be delivered), {self.traces} traces, "
        head += f"{self.failures} sets of ports down, {self.refused} cases refused: {len(self.mismatches)} mismatches"
        return "\n".join((head, *(str(one) for one in self.mismatches[:MOST_ACCOUNTS])))


def run(
    seeds: Iterable[int], effort: Effort, shape: Shape, switches: OpenVSwitch | None = None, most: int | None = None
) -> Report:
    """Try cases, and count; at most ``most`` of those that are not refused."""
    report, in_a_row = Report(), 0
    for seed in seeds:
        if report.cases == most:
            break
        case = Case.of(seed, shape)
        try:
            kinds = case.profiles
        except IntentRefused as error:
            report.refused += 1
            if (in_a_row := in_a_row + 1) == MOST_REFUSED_IN_A_ROW:
                what = f"{in_a_row} cases in a row are refused (tests/fabric_check/cases.py draws them)"
                report.mismatches.append(Mismatch(seed, "the compiler", what, str(error)))
                break
            continue
        in_a_row = 0
        report.cases += 1
        report.by_profile[kinds] = report.by_profile.get(kinds, 0) + 1
        report.mismatches += _of(case, effort, switches, report)
    return report


def _of(case: Case, effort: Effort, switches: OpenVSwitch | None, report: Report) -> Iterator[Mismatch]:
    shots = case.shots(effort.packets)
    report.packets += len(shots)
    verdicts = [case.oracle.judge(shot.packet, shot.at) for shot in shots]
    report.delivered += sum(bool(verdict.receivers) for verdict in verdicts)
    report.by_verdict.update(verdict.why for verdict in verdicts)
    yield from case.overlaps()
    yield from case.misread()
    yield from case.mismatches(shots)
    if effort.failures:
        failures = Failures(case)
        report.failures += sum(1 for _ in failures.combinations())
        yield from failures.mismatches()
    if switches is not None and effort.traces:
        some = random.Random(case.seed).sample(shots, min(len(shots), effort.traces))
        report.traces += len(some)
        switches.load(case.fabric.tables)
        yield from case.traced(some, switches)
        if effort.failures:
            yield from Failures(case).traced(switches, SETS_TO_TRACE, effort.traces)
