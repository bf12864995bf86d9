# SPDX-License-Identifier: AGPL-3.0-or-later
"""Every orchestrator watches that the audit log only grows; the leader signs what it has seen.

Signing whatever the database holds would make a forgery genuine. So each remembers, outside the database, how far it
has checked: in memory, and the newest signed head in `state_dir`.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import time
from dataclasses import replace

from odyssey.audit.signature import Statement, authorities, sign
from odyssey.audit.verify import MOST_FAULTS, SIGN_RECORDS, Walk, parse
from odyssey.config import Config
from odyssey.state.audit import account
from odyssey.state.chain import Account, AuditHead
from odyssey.state.store import Set, Store, StoreError
from rdmp.enrolment import pki_files
from rdmp.files import PRIVATE_FILE, make_private_directory, write_together
from rdmp.moment import rfc3339

KEPT_FILE = "audit-head.json"
SIGN_SECONDS = 3600.0
LOOK_SECONDS = 1.0
DOUBT_SECONDS = 60.0
"""Between two looks that find a fault and cannot record it: each reads the whole log."""
PAGE = 100
"""Rows that are read and checked in one step of the event loop."""
_log = logging.getLogger(__name__)


class Witness:
    """Its methods raise StoreError, and OSError or ValueError for files that cannot be used."""

    def __init__(self, config: Config, store: Store) -> None:
        self._store = store
        self._subject = f"orchestrator/{config.name}"
        self._files = pki_files(config.pki_dir)
        self._path = config.state_dir / KEPT_FILE
        self._lock = asyncio.Lock()
        self._signed_at = -math.inf
        self._certificate = self._former = b""
        self._leads = asyncio.Event()
        self.newest = 0
        self.kept = self.seen = AuditHead()
        """The newest signed record, and the newest record that was checked."""
        self.statement = Statement()
        self.trouble = ""
        """Why nothing is checked or signed."""
        try:
            self._adopt(self._path.read_text())
        except FileNotFoundError:
            pass
        except (OSError, ValueError) as error:
            _log.error("%s cannot be used, so only signatures vouch for the audit log: %s", self._path, error)
        self.seen = self.kept

    def lead(self) -> None:
        """Sign from now on."""
        self._leads.set()

    def trusted(self) -> bytes:
        """The CAs of this machine, PEM."""
        return self._files.ca.read_bytes() if self._files.ca.exists() else b""

    async def run(self) -> None:
        """Look, and as the leader sign, until cancelled."""
        while True:
            pause = LOOK_SECONDS
            try:
                async with self._lock:
                    faults, _ = await self._look()
                if faults:
                    _log.error("the audit log is damaged: %s", "; ".join(faults))
                    pause = DOUBT_SECONDS
                if self._leads.is_set() and (faults or self._due()):
                    await self.sign()
                    pause = LOOK_SECONDS
                self.trouble = ""
            except StoreError as error:  # the store tells of that itself
                _log.debug("the audit log cannot be checked now: %s", error)
            except (OSError, ValueError) as error:
                if self.trouble != str(error):
                    _log.warning("the audit log cannot be signed or checked: %s", error)
                self.trouble = str(error)
            with contextlib.suppress(TimeoutError):
                await (asyncio.sleep(pause) if self._leads.is_set() else self._until_leading(pause))

    async def _until_leading(self, seconds: float) -> None:
        async with asyncio.timeout(seconds):
            await self._leads.wait()

    def _due(self) -> bool:
        """With a new certificate at once, so that the newest signature is of the newest CA."""
        unsigned = self.seen.n - self.kept.n
        if unsigned >= SIGN_RECORDS or (unsigned and time.monotonic() - self._signed_at >= SIGN_SECONDS):
            return True
        return self.seen.n > 0 and self._files.cert.read_bytes() != self._certificate

    async def sign_rest(self) -> None:
        """As the leader, sign for the last time, unless the newest record is a signature."""
        led = self._leads.is_set()
        self._leads.clear()
        if led and await self._store.audit_head() != self.kept:
            await self.sign()

    async def sign(
        self, step: Account | None = None, *, archived: AuditHead | None = None, forgive: bool = False
    ) -> None:
        """Sign the head in the record `step`, with all faults that were found; with `forgive` without those so far."""
        async with self._lock:
            faults, head = await self._look()
            if faults:  # a database that failed over gets back what it lacks with the next commit
                await self._store.commit(Set("audit/doubt", None))
                faults, head = await self._look()
            before = replace(self.statement, faults=(), since=rfc3339(time.time())) if forgive else self.statement
            await self._write(step, replace(before, head=head, archived=archived or before.archived), faults)

    async def imported(self, former: str = "") -> None:
        """Begin anew with a store that was replaced on purpose, and tell the other orchestrators so by a signature.

        The backup may be from the time of the `former` CAs (PEM).
        """
        self._former = former.encode()
        text = f"after an import; the signed head that was kept here: {self.kept.n} {self.kept.hash}".strip()
        self._path.unlink(missing_ok=True)
        self.kept, self.seen, self.statement = AuditHead(), AuditHead(), Statement()
        faults, head = await self._look()
        statement = replace(self.statement, head=head, since=rfc3339(time.time()))
        await self._write(account(self._subject, "audit.sign", text=text), statement, faults)

    async def _write(self, step: Account | None, statement: Statement, faults: tuple[str, ...]) -> None:
        text = "; ".join(faults)
        step = step or account(self._subject, "audit.sign", result="failed" if faults else "done", text=text)
        statement = replace(statement, faults=tuple(dict.fromkeys((*statement.faults, *faults)))[:MOST_FAULTS])
        certificate = self._files.cert.read_bytes()
        await self._store.commit(None, [sign(step, statement, self._files)])
        self._signed_at, self._certificate = time.monotonic(), certificate
        self.kept, self.seen, self.statement = statement.head, statement.head, statement
        await self._look()

    async def _look(self) -> tuple[tuple[str, ...], AuditHead]:
        """Check what is new; returns the faults and the store's head. Nothing counts as seen if there is a fault."""
        head = await self._store.audit_head()
        self.newest = head.n
        if head == self.seen:
            return (), head
        walk = await self._walk(self.seen, head, {})
        faults = walk.faults(vouched=self.seen.n > 0)
        if walk.signed is not None and walk.statement.head.n < self.kept.n:
            faults += (f"record {walk.signed.n} repeats an older signature",)
        if faults or walk.head != head:
            walk = await self._walk(AuditHead(), head, {self.seen: f"seen by {self._subject}"})
            if walk.statement.since > self.statement.since:  # an operator has begun anew
                walk = await self._walk(walk.statement.head, head, {})
                faults = walk.faults()
            else:
                faults = walk.faults() or faults or (f"the head was set back from {self.seen.n} to {head.n}",)
        if faults:
            if walk.statement.archived.n > self.statement.archived.n:
                self.statement = replace(self.statement, archived=walk.statement.archived)
            return faults, head
        self.seen = head
        if walk.signed is not None:
            self._adopt(walk.signed.text)
            await asyncio.to_thread(self._keep, walk.signed.text)
        return (), head

    async def _walk(self, start: AuditHead, head: AuditHead, marks: dict[AuditHead, str]) -> Walk:
        walk = Walk(authorities(self.trusted() + self._former), start, {head: "the store's newest", **marks})
        while walk.head.n < head.n and (
            rows := [row for row in await self._store.audit(walk.head.n, PAGE) if row.n <= head.n]
        ):
            walk.take(rows)
        return walk

    def _keep(self, text: str) -> None:
        try:
            make_private_directory(self._path.parent)
            write_together(self._path.parent, {KEPT_FILE: (text.encode(), PRIVATE_FILE)})
        except OSError as error:  # a full disk has its own alarm, and must not end the signing
            _log.error("%s keeps an older head: %s", self._path, error)

    def _adopt(self, text: str) -> None:
        if (record := parse(text)) is None or "signed" not in record:
            raise ValueError("it holds no signed record")
        self.kept, self.statement = AuditHead(record["n"], record["hash"]), Statement.parse(record["signed"])
