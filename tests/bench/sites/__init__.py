# SPDX-License-Identifier: AGPL-3.0-or-later
"""Two sites on one machine: the real daemons, with hosts and switches in memory."""
