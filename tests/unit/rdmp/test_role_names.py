# SPDX-License-Identifier: AGPL-3.0-or-later
"""What every row in the table of roles has to keep."""

from __future__ import annotations

from rdmp.roles import ROLES, name_fault


def test_whoever_has_a_role_may_be_named_after_it() -> None:
    assert not [role for role in ROLES if name_fault(role, role)], "the name of a role is one word, without a dash"
