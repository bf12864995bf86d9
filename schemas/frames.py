# SPDX-License-Identifier: AGPL-3.0-or-later
"""What switches tell nodes in the frames that they deliver."""

from __future__ import annotations

ONLY_ANSWERS = 0x020DF0A55E12
"""The source MAC of TCP that a switch let pass for its source port, without seeing flags: it may open no connection.

Locally administered, and else arbitrary.
"""
