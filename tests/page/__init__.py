# SPDX-License-Identifier: AGPL-3.0-or-later
"""The page in a real browser: what tests, scenarios, benchmarks and pictures share."""
