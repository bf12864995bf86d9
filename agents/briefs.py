# SPDX-License-Identifier: AGPL-3.0-or-later
"""Newer neighbours for nodes that are still starting: no transaction reaches those, and their health may need them."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from agents.driver import HostDriver, NodeError
from agents.spec import NodeSpec

Json = Mapping[str, Any]
_log = logging.getLogger(__name__)
_NO_MARK = "0" * 16


class Briefs:
    """Only files are written. `onChange` may harm a program that is not up yet, and waits for a transaction."""

    def __init__(self, driver: HostDriver) -> None:
        self._driver = driver
        self._news: Mapping[str, Json] = {}
        self._written: dict[str, tuple[str, Json]] = {}  # by node, the transaction of its start and the file

    def take(self, nodes: Mapping[str, Json]) -> Json:
        """Keep what odysseyd tells, in place of all before."""
        self._news = nodes
        return {}

    async def write(self, spec: NodeSpec, tx: str) -> None:
        """Give a node that `tx` starts what is new for it; needs the node's lock."""
        news = self._news.get(spec.node)
        if news is None or news["tx"] != tx:
            return
        # Above that of its start, which the commit writes again, and not above that of any later transaction.
        file = {**spec.neighbours, "dependencies": news["dependencies"], "revision": spec.neighbours["revision"] + 1}
        if self._written.get(spec.node) != (tx, file):
            self._written[spec.node] = tx, file
            try:
                await self._driver.neighbours(replace(spec.with_neighbours(file), on_change=None))
            except NodeError as error:
                _log.warning("node %s starts without its new neighbours: %s", spec.node, error.reason)

    def forget(self, node: str, tx: str) -> None:
        """Note that `tx` was aborted; a later one may have started a node of the same name."""
        if node in self._written and self._written[node][0] == tx:
            del self._written[node]

    def told(self, spec: NodeSpec, tx: str) -> str:
        """`spec.told`; but while file and journal differ a mark that fits nothing, so that odysseyd tells it anew."""
        started, file = self._written.get(spec.node, (None, {}))
        if started == tx and spec.neighbours["revision"] < file["revision"]:
            return _NO_MARK
        self._written.pop(spec.node, None)
        return spec.told
