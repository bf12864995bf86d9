# SPDX-License-Identifier: AGPL-3.0-or-later
"""Which hosts get a secret from whom, and which forget it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from odyssey.deciding.secrets import Bring, Forget, errands
from odyssey.model.inventory import Inventory
from odyssey.model.platform import Platform
from odyssey.model.revisions import Revision
from odyssey.model.secrets import Secret
from odyssey.model.snapshot import Snapshot
from odyssey.planning.secrets import receivers
from tests.integration.orchestra import INVENTORY, PLATFORM

KEY = "shop/db-password"
OLD, MIDDLE, NEW, COMING = ("1-" + "a" * 16, "2-" + "b" * 16, "3-" + "c" * 16, "4-" + "d" * 16)
HOSTS = {
    name: {**host, "labels": {"disk": "ssd" if name != "h1" else "hdd"}} for name, host in INVENTORY["hosts"].items()
}


def snapshot(secret: Secret | None = None, *, named: bool = True) -> Snapshot:
    """A cluster in which the networks that need the secret may not run on h1, and revision 1 has its oldest version."""
    networks = {
        name: {**network, "placement": {"labels": {"disk": "ssd"}}} for name, network in PLATFORM["networks"].items()
    }
    platforms = {"shop": Platform.parse({**PLATFORM, "networks": networks})} if named else {}
    return Snapshot(
        inventory=Inventory.parse({**INVENTORY, "hosts": HOSTS}), platforms=platforms,
        secrets={KEY: secret or Secret(NEW)},
        revisions={"shop/db/1": Revision({"image": "x"}, secrets={"db-password": OLD})} if named else {},
    )  # fmt: skip


def run(state: Snapshot, held: Mapping[str, list[str]]) -> set[Bring | Forget]:
    return set(errands(state, {host: {KEY: versions} if versions else {} for host, versions in held.items()}))


def test_who_may_need_it_gets_what_revisions_name_from_somebody_who_has_it() -> None:
    assert run(snapshot(), {"h1": [], "h2": [NEW], "h3": [OLD]}) == {
        Bring(KEY, OLD, "h3", "h2"), Bring(KEY, NEW, "h2", "h3"),
    }  # fmt: skip


def test_old_versions_and_hosts_that_may_not_have_it_forget_it_once_the_others_have_it() -> None:
    assert run(snapshot(), {"h1": [NEW], "h2": []}) == {Bring(KEY, NEW, "h1", "h2")}
    assert run(snapshot(), {"h1": [NEW], "h2": [OLD, MIDDLE, NEW, COMING]}) == {
        Forget(KEY, (NEW,), "h1"), Forget(KEY, (MIDDLE,), "h2"),
    }  # fmt: skip
    assert run(snapshot(), {"h1": [NEW]}) == set()  # nobody else is there


def test_what_no_network_names_stays_where_it_lies() -> None:
    assert run(snapshot(named=False), {"h1": [NEW], "h2": []}) == set()


def test_a_removed_secret_is_forgotten_by_all_but_not_what_somebody_is_setting() -> None:
    gone = snapshot(Secret(NEW, removed=True), named=False)
    assert run(gone, {"h1": [OLD, NEW], "h2": [COMING], "h3": []}) == {Forget(KEY, (OLD, NEW), "h1")}


def test_a_secret_of_which_the_state_knows_nothing_is_left_alone() -> None:
    assert set(errands(snapshot(), {"h1": {"shop/other": [NEW]}})) == set()


def test_a_host_that_may_not_have_it_is_not_asked_while_another_has_it() -> None:
    assert run(snapshot(), {"h1": [NEW], "h2": [NEW], "h3": []}) == {Bring(KEY, NEW, "h2", "h3")}


def test_a_host_gets_no_value_by_saying_that_it_has_one_of_a_secret_that_is_not_set() -> None:
    state = replace(snapshot(named=False), present=frozenset({"h1", "h2", "stranger"}))
    assert receivers(state, KEY, ["h3", "stranger"]) == {"h3"}
    assert receivers(replace(state, secrets={}), KEY, ["h3", "stranger"]) == {"h1", "h2"}
