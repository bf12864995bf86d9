# SPDX-License-Identifier: AGPL-3.0-or-later
"""Types docs/install.md and docs/upgrade.md into bare machines."""
