# SPDX-License-Identifier: AGPL-3.0-or-later
"""What `ca revoke` says that it has not taken."""

from __future__ import annotations

import pytest

from odyssey.api.access import remains
from rdmp.roles import ROLES, Role


@pytest.mark.parametrize("role", [*ROLES, "census"])
def test_a_key_that_switches_would_obey_is_warned_of_once(role: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(ROLES, "census", Role(participates=True, named="one", renews="itself"))
    assert (remains(role) or "").count("if its key was stolen") == ROLES[role].serves


def test_a_stolen_controller_needs_another_certificate_for_switches() -> None:
    assert "pki/openflow" in (remains("controller") or "")
