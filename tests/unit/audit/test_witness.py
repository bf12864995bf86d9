# SPDX-License-Identifier: AGPL-3.0-or-later
"""What somebody who can write to the database is found out by, and what is no fault."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest

from odyssey.audit import signature, witness
from odyssey.audit.signature import Statement, sign
from odyssey.audit.verify import MOST_UNSIGNED, SIGN_RECORDS
from odyssey.security.ca import CertificateAuthority
from odyssey.state.audit import account
from odyssey.state.chain import AuditHead
from rdmp.enrolment import pki_files
from tests.unit.audit.site import Records, Site, records, rewrite, sql
from tests.waiting import until


@pytest.fixture(autouse=True)
async def signed(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    """Ten records, of which 5 and 10 are signed heads."""
    monkeypatch.setattr(witness, "LOOK_SECONDS", 0.01)
    for _ in range(2):
        await site.write(4)
        await site.witness().sign()


@pytest.mark.parametrize(("query", "told"), [
    ("UPDATE audit SET record = replace(record, 'alice', 'alica') WHERE n = 3", "record 3 is not what was written"),
    ("UPDATE audit SET record = replace(record, '{', '{\"n\":1,') WHERE n = 3", "record 3 is not what was written"),
    ("UPDATE audit SET record = replace(record, '{', '{\"a\":NaN,') WHERE n = 3", "record 3 is not what was written"),
    ("UPDATE audit SET record = replace(record, 'alice', '\\ud800') WHERE n = 3", "record 3 is not what was written"),
    ("UPDATE audit SET record = replace(record, 'done', '\\ud800') WHERE n = 3", "record 3 is not what was written"),
    ("UPDATE audit SET record = x'ff00' WHERE n = 3", "record 3 is not what was written"),
    ("DELETE FROM audit WHERE n = 3", "record 3 is missing"),
    ("DELETE FROM audit WHERE n <= 5", "records 1 to 5 are missing, and not archived"),
    ("DELETE FROM audit WHERE n > 5", "stored) is missing: the log ends at 5"),
])  # fmt: skip
async def test_a_change_is_named(site: Site, query: str, told: str) -> None:
    sql(site.folder, query)
    assert (await site.faults()).endswith(told)


async def test_signatures_show_a_chain_that_was_computed_anew(site: Site) -> None:
    rewrite(site.folder, lambda log: [{**log[0], "subject": "user/bob"}, *log[1:]])
    assert "record 5 signs another head 4" in await site.faults()


@pytest.mark.parametrize("change", [
    pytest.param(lambda log: log[:5], id="the end cut"),
    pytest.param(lambda log: log[5:9], id="the beginning cut"),
    pytest.param(lambda log: [log[0]] * 12, id="signatures dropped"),
    pytest.param(lambda log: [], id="emptied"),
])  # fmt: skip
async def test_the_kept_head_shows_what_the_database_cannot_and_signing_does_not_hide_it(
    site: Site, change: Callable[[Records], Records]
) -> None:
    rewrite(site.folder, change)
    assert await site.faults() == ""
    for name in ("o1", "o1", "o2"):
        await site.witness(name).sign()
        assert "head 10 (" in await site.faults()
    assert [one["result"] for one in records(site.folder)[-3:]] == ["failed", "done", "done"]


@pytest.mark.parametrize("role", ["orchestrator", "agent"])
async def test_neither_another_ca_nor_a_member_can_declare_records_archived(
    site: Site, role: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority = site.authority if role == "agent" else CertificateAuthority.create(site.folder / "own", "lab")
    authority.issue(role, "o1", site.folder / "forger")
    head = await site.store.audit_head()
    with monkeypatch.context() as forger:
        forger.setattr(signature, "is_trusted", lambda *_: True)
        step = sign(account("a/b", "audit.archive"), Statement(head, head, (), "9"), pki_files(site.folder / "forger"))
    await site.store.commit(None, [step])
    await site.store.forget_audit(10)
    await site.witness("o2").sign()
    assert "records 1 to 10 are missing" in await site.faults()
    assert "record 11 is not signed by an orchestrator of a trusted CA" in await site.faults()


async def test_an_old_signature_cannot_be_used_again(site: Site) -> None:
    rewrite(site.folder, lambda log: [*log, log[4]])
    await (leader := site.witness()).sign()
    assert leader.statement.faults == ("record 11 repeats an older signature",)


async def test_a_long_end_without_signatures_is_a_fault(site: Site) -> None:
    await site.write(MOST_UNSIGNED)
    assert "signatures are missing" in await site.faults()


async def test_the_log_outlives_its_ca_and_its_leader(site: Site) -> None:
    site.authority = CertificateAuthority.create(site.folder / "next", "lab")
    for name in ("o1", "o2", "o1"):
        await site.witness(name).sign()
        assert await site.faults() == ""


async def test_one_that_was_away_accepts_an_archive_whose_first_successor_is_still_checked(site: Site) -> None:
    await (leader := site.witness("o2")).sign()
    await site.write(1)
    await leader.sign(archived=leader.kept)
    await site.store.forget_audit(11)
    await site.witness().sign()
    assert await site.faults() == ""
    sql(site.folder, "UPDATE audit SET record = replace(record, 'alice', 'alica')")
    assert await site.faults() == "record 12 is not what was written"


async def test_all_accept_an_import_of_an_older_log_but_only_once(site: Site) -> None:
    rewrite(site.folder, lambda log: log[:7])
    await site.witness("o2").imported()
    await site.witness().sign()
    assert await site.faults() == ""
    rewrite(site.folder, lambda log: log[:8])
    await site.witness().sign()
    assert "head 9 (" in await site.faults()


async def test_a_backup_from_the_time_of_a_former_ca_is_no_forgery(site: Site) -> None:
    former, site.authority = site.authority.bundle, CertificateAuthority.create(site.folder / "next", "lab")
    await site.witness("o2").imported(former)
    assert await site.faults() == ""


async def test_a_standby_remembers_records_that_are_not_signed_yet(site: Site) -> None:
    await site.write(2)
    standby = site.witness("o2")
    task = asyncio.create_task(standby.run())
    await until(lambda: standby.seen.n == 12)
    rewrite(site.folder, lambda log: log[:11])
    standby.lead()
    await until(lambda: standby.statement.faults)
    task.cancel()
    assert "head 12 (" in await site.faults()


async def test_the_leader_signs_by_count_by_time_and_for_a_new_key(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    (leader := site.witness()).lead()
    task = asyncio.create_task(leader.run())
    await until(lambda: leader.kept.n == 11)
    await site.write(SIGN_RECORDS - 1)
    await until(lambda: leader.seen.n == 1010)
    await site.write(1)
    await until(lambda: leader.kept.n == 1012)
    site.witness()
    await until(lambda: leader.kept.n == 1013)
    monkeypatch.setattr(witness, "SIGN_SECONDS", 0)
    await site.write(1)
    await until(lambda: leader.kept.n == 1015)
    task.cancel()
    assert [one["n"] for one in records(site.folder) if "signed" in one] == [5, 10, 11, 1012, 1013, 1015]


async def test_a_kept_head_that_is_damaged_does_not_stop_the_start(site: Site) -> None:
    (site.folder / "o1" / witness.KEPT_FILE).write_bytes(b"\xff")
    assert site.witness().kept == AuditHead()
