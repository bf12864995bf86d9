# SPDX-License-Identifier: AGPL-3.0-or-later
"""Where peers enrol and keep their certificates. Apart from `enrolment`, which takes long to load."""

from __future__ import annotations

from pathlib import Path

TOKEN_VARIABLE = "ODYSSEY_TOKEN"
"""Environment variable with the token."""
ENROL_PORT = 7421
SYSTEM_FOLDER = Path("/etc/odyssey/pki")
OPENFLOW_PKI = SYSTEM_FOLDER / "openflow"
"""What all controllers of a cluster show to switches. It is not of the cluster's CA."""


def default_folder(role: str) -> Path:
    """Return where programs of a role look for their files: one folder each, for they run as different users.

    A host's agent is its first; those of people, and of systems that publish, lie below their home.
    """
    match role:
        case "agent":
            return SYSTEM_FOLDER
        case "operator" | "publisher" | "user":
            return Path.home() / ".config/odyssey" / role
    return SYSTEM_FOLDER / role
