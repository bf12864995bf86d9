# SPDX-License-Identifier: AGPL-3.0-or-later
"""`make bench-state`: the three stores, takeovers, and a large cluster."""
