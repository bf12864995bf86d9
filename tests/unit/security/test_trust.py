# SPDX-License-Identifier: AGPL-3.0-or-later
"""When a certificate is due, and who signs in which phase."""

from __future__ import annotations

import time
from dataclasses import replace
from pathlib import Path

import pytest

from odyssey.security.ca import CertificateAuthority
from odyssey.security.trust import Held, Trust, lack
from rdmp.tls import BACKDATED, DAY, Certificate, Identity

NOW, LIFE = time.time(), 90 * DAY


@pytest.fixture(scope="module")
def phases(tmp_path_factory: pytest.TempPathFactory) -> list[Trust]:
    folder: Path = tmp_path_factory.mktemp("trust")
    old, new = (CertificateAuthority.create(folder / name, "lab") for name in ("old", "new"))
    steady = Trust(old.fingerprint, old.bundle)
    trust = steady.begun(new.certificate, "/new", NOW)
    return [steady, trust, trust.advanced(NOW), trust.advanced(NOW).advanced(NOW)]


def fresh(trust: Trust, role: str = "agent", serial: str = "1") -> Certificate:
    owner = Identity("lab", role, "x")
    return Certificate(owner, NOW - BACKDATED, NOW + LIFE, serial, issuer=trust.name(trust.current))


def test_renewals_spread_around_two_thirds_of_the_life(phases: list[Trust]) -> None:
    made = [fresh(phases[0], serial=f"{number:x}") for number in range(100)]
    early, middle, late = (sum(phases[0].due(one, LIFE, NOW + day * DAY) for one in made) for day in (53.9, 60, 66.1))
    assert (early, late) == (0, 100) and 30 < middle < 70


def test_a_life_that_was_shortened_counts_for_certificates_that_exist(phases: list[Trust]) -> None:
    assert phases[0].due(fresh(phases[0]), 600, NOW + 450)


def test_one_that_ends_with_its_ca_is_not_renewed_again_and_again(phases: list[Trust]) -> None:
    end = phases[0].trusted[phases[0].current].not_valid_after_utc.timestamp()
    assert not phases[0].due(replace(fresh(phases[0]), ends=end), LIFE, end - 1)


def test_daemons_change_once_all_trust_the_next_ca_people_at_once_and_nobody_back(phases: list[Trust]) -> None:
    assert [one.due(fresh(phases[0]), LIFE, NOW) for one in phases] == [False, False, True, True]
    assert [one.due(fresh(phases[0], "operator"), LIFE, NOW) for one in phases] == [False, True, True, True]
    assert not any(one.due(fresh(phases[3]), LIFE, NOW) for one in phases[1:])


def test_the_old_ca_stays_on_record(phases: list[Trust]) -> None:
    assert (phases[3].former, list(phases[3].trusted)) == (phases[0].bundle, [phases[1].next])


def test_a_standby_without_the_next_key_and_a_switch_of_the_old_ca_are_waited_for(phases: list[Trust]) -> None:
    trust, old = phases[1], fresh(phases[0]).issuer
    assert "copy that CA to /new" in str(lack(trust, "orchestrator/o2", Held(old, NOW, trust.trusted, [trust.current])))
    assert "ca issue switch sw1 --dir /new" in str(lack(trust, "switch/sw1", Held(old, NOW)))
    assert lack(trust, "agent/h1", Held(old, NOW, trust.trusted)) is None
