# SPDX-License-Identifier: AGPL-3.0-or-later
"""Certificates that end: told 30, 14 and 3 days before, and never a claim to be ready after it."""

from __future__ import annotations

import logging
from pathlib import Path

import pytest

from rdmp.certificates import OwnCertificate, tell_ready
from rdmp.tls import DAY, Certificate, Identity
from tests.integration.rdmp_support import Pki

NOW = 1_800_000_000.0


def ending(days: float, role: str = "agent") -> Certificate:
    return Certificate(Identity("lab", role, "h1"), NOW - 50 * DAY, NOW + days * DAY)


def test_it_is_told_30_14_and_3_days_before() -> None:
    left = {days: ending(days, "switch").days_left(NOW) for days in (31, 30, 15, 13.9, 3.1, 2, 0, -5)}
    assert left == {31: None, 30: 30, 15: 30, 13.9: 14, 3.1: 14, 2: 3, 0: 0, -5: 0}


def test_nothing_is_told_of_a_daemon_before_it_should_have_renewed() -> None:
    usual, short = (Certificate(Identity("lab", "agent", "h1"), NOW - 3600, NOW + life) for life in (90 * DAY, 600))
    assert [usual.days_left(NOW + days * DAY) for days in (66, 73, 77)] == [None, 30, 14]
    assert [short.days_left(NOW + seconds) for seconds in (440, 500)] == [None, 3]


def test_a_warning_says_whose_when_and_what_to_do() -> None:
    assert ending(31).warning(NOW) is None
    assert ending(6.2).warning(NOW) == (
        "the certificate of odyssey://lab/agent/h1 ends in 7 days; "
        "it should renew itself, and its log says why it does not; otherwise "
        "`odysseyctl host join h1` prints the command that fetches one"
    )
    assert "ended on 2027-01-14 08:00 UTC" in (ending(-1).warning(NOW) or "")
    assert "`odysseyctl ca issue orchestrator h1 --out DIR`" in (ending(1, "orchestrator").warning(NOW) or "")
    assert "`odysseyctl host join h1 --role operator`" in (ending(1, "operator").warning(NOW) or "")


def test_a_certificate_that_has_not_begun_is_blamed_on_a_clock() -> None:
    early = Certificate(Identity("lab", "agent", "h1"), NOW + DAY, NOW + 90 * DAY)
    assert "is one of the clocks wrong?" in (early.fault(NOW) or "")


def test_a_program_warns_once_a_day_and_sees_that_it_was_renewed(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    pki = Pki(tmp_path)
    tls = pki.issue("agent", "h1", days=10)
    now = [tls.certificate().ends - 10 * DAY]
    own = OwnCertificate(tls, clock=lambda: now[0])

    def warned() -> int:
        caplog.clear()
        own.look()
        return sum(record.levelno == logging.WARNING for record in caplog.records)

    assert (warned(), warned()) == (1, 0)
    now[0] += DAY
    assert warned() == 1
    pki.issue("agent", "h1", days=90)
    assert warned() == 0


def test_nobody_is_ready_whose_certificate_has_ended(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    pki, log = Pki(tmp_path), logging.getLogger("odyssey-agent")
    tell_ready(log, "the agent is ready", pki.issue("agent", "h1"))
    assert caplog.messages == ["the agent is ready"]
    caplog.clear()
    tell_ready(log, "the agent is ready", pki.issue("agent", "h1", days=-1))
    (said,) = caplog.messages
    assert "ready" not in said and "nobody can reach it" in said and "odysseyctl host join h1" in said
