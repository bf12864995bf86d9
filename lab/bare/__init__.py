# SPDX-License-Identifier: AGPL-3.0-or-later
"""The machines of docs/install.md before anybody has typed on them: containers that boot systemd, and their cables."""
