# SPDX-License-Identifier: AGPL-3.0-or-later
"""Measures the nodes of a host (docs/metrics.md). An own source needs only the two names that are exported here."""

from __future__ import annotations

from agents.metrics.source import MetricSource, NodeHandle

__all__ = ["MetricSource", "NodeHandle"]
