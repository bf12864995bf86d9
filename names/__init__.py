# SPDX-License-Identifier: AGPL-3.0-or-later
"""odyssey-names: keeps the cluster's record sets in PowerDNS (docs/names.md)."""
