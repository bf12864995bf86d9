# SPDX-License-Identifier: AGPL-3.0-or-later
"""Service calls in one line each, for tests that want to know what becomes of them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from odyssey.services import Wish, handle

Document = Mapping[str, Any]


def call(service: str, system: Document, **more: Any) -> dict[str, Any]:
    """A service call."""
    return {"SYSServiceID": service, "id": "c-1", "data": [{"System": system}], **more}


def _wish(service: str, system: Document) -> Wish:
    return handle(call(service, system))


def _node(service: str, platform: str, network: str, **node: Any) -> Wish:
    given = {name: value for name, value in node.items() if value is not None}
    return _wish(service, {"platform": platform, "Network": {"name": network, "Node": given}})


def set_inventory(document: Document) -> Wish:
    return _wish("setInventory", {"document": document})


def apply_platform(document: Document) -> Wish:
    return _wish("addPlatform", {"document": document})


def remove_platform(platform: str) -> Wish:
    return _wish("removePlatform", {"platform": platform})


def add_network(platform: str, name: str, document: Document) -> Wish:
    return _wish("addNetwork", {"platform": platform, "Network": {"name": name, "document": document}})


def remove_network(platform: str, name: str) -> Wish:
    return _wish("removeNetwork", {"platform": platform, "Network": {"name": name}})


def scale_network(platform: str, name: str, count: int) -> Wish:
    return _wish("scaleNetwork", {"platform": platform, "Network": {"name": name, "count": count}})


def add_nodes(platform: str, network: str, count: int | None = None, name: str | None = None) -> Wish:
    return _node("addNode", platform, network, count=count, name=name)


def remove_nodes(platform: str, network: str, count: int | None = None, names: tuple[str, ...] = ()) -> Wish:
    return _node("removeNode", platform, network, count=count, name=list(names) or None)


def weigh_node(platform: str, network: str, name: str, weight: int) -> Wish:
    return _node("weighNode", platform, network, name=name, weight=weight)


def set_maintenance(switch: str, on: bool, force: bool = False) -> Wish:
    return _wish("setMaintenance", {"Switch": {"name": switch, "maintenance": on, "force": force}})


def remove_volumes(names: tuple[str, ...], platform: str | None = None) -> Wish:
    of = {} if platform is None else {"platform": platform}
    return _wish("removeVolume", {**of, "Volume": {"name": list(names)}})


def move_volume(platform: str, network: str, name: str, host: str) -> Wish:
    return _node("moveVolume", platform, network, name=name, host=host)


def scale_pool(name: str, count: int | None, **more: Any) -> Wish:
    return _wish("scalePool", {"Pool": {"name": name, **({} if count is None else {"count": count}), **more}})
