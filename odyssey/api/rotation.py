# SPDX-License-Identifier: AGPL-3.0-or-later
"""Moves a rotation of the CA through its phases (`odyssey.security.trust`), and tells how far it is.

Only the phase is stored. Who has what is told again to each leader, so a rotation goes on after any takeover.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, replace
from pathlib import Path

from odyssey.api.method import Answer, Asked, answers
from odyssey.api.renewals import Renewals
from odyssey.hangs import ends_soon
from odyssey.model.alarm import Alarm, Severity
from odyssey.model.naming import CONTROLLER
from odyssey.orchestrator.halt import Halt
from odyssey.orchestrator.questions import Questions
from odyssey.planning.participants import PARTICIPANTS, expected
from odyssey.security.ca import CaError, CertificateAuthority
from odyssey.security.renewal import LOOK_SECONDS, Issuer
from odyssey.security.sessions import Sessions
from odyssey.security.trust import KEY, Held, Trust, lack
from odyssey.state import tokens
from odyssey.state.audit import account
from odyssey.state.store import Set, Step, Store, StoreError
from odyssey.state.view import StateView
from rdmp import keys
from rdmp.events import NewEvent
from rdmp.hub import Hub
from rdmp.moment import rfc3339
from rdmp.roles import ROLES, reserved_role
from rdmp.rpc import RpcError
from rdmp.tls import Caller, common_name, host_of

URGENT_SECONDS = 5.0
"""A phase of `--now` ends when for so long nobody has followed: a token may need minutes to sign for all."""

_log = logging.getLogger(__name__)


class Rotation:
    """Also keeps the leader's own certificate."""

    def __init__(
        self, issuer: Issuer, renewals: Renewals, hub: Hub, store: Store, view: StateView, questions: Questions,
        halt: Halt, sessions: Sessions,
    ) -> None:  # fmt: skip
        self._sessions = sessions
        self._issuer = issuer
        self._renewals = renewals
        self._hub = hub
        self._store = store
        self._view = view
        self._questions = questions
        self._halt = halt
        self._me = issuer.subject
        self._lock = asyncio.Lock()
        self._progressed = time.monotonic()
        self._followed: set[str] = set()  # in this phase

    async def run(self) -> None:
        """Look for ever."""
        while True:
            await asyncio.sleep(LOOK_SECONDS)
            try:
                await ends_soon(self._look())
            except StoreError as error:
                _log.warning("the rotation of the CA waits: %s", error)

    async def _look(self) -> None:
        async with self._lock:
            await self.follow()
            await self._remind()
            if self._issuer.trust.next and self._halt.why() is None and await self._may_go_on():
                await self._write(self._issuer.trust.advanced(time.time()), self._me)

    async def follow(self) -> None:
        """Bring our files, the connections and the members in line with what is trusted; first before serving."""
        before = self._issuer.trust
        await self._issuer.refresh()
        await asyncio.to_thread(self._issuer.tell_folders)
        await self._issuer.keep_own(self._renewals.successor)
        if self._issuer.trust != before:
            self._progressed, self._followed = time.monotonic(), set()
            self._hub.review()
            self._renewals.news.tell()

    async def _remind(self) -> None:
        """Give a store that was put back what we know, for standbys that do not."""
        found, trust = await self._store.get(KEY), self._issuer.trust
        if trust.folders and trust.progress > Trust.parse(found.value if found else {}).progress:
            text = f"phase {trust.phase}, which the store had forgotten"
            deed = account(self._me, "ca.rotate", on=trust.next or trust.current, text=text)
            await self._store.commit(Set(KEY, asdict(trust)), [deed])

    @answers("ca.show")
    async def status(self, _: Asked) -> Answer:
        """The phase, the CAs, and what everybody holds or lacks."""
        known, trust = await self._members(), self._trust()

        def authority(fingerprint: str) -> Answer:
            ends = trust.trusted[fingerprint].not_valid_after_utc.timestamp()
            return {"name": trust.name(fingerprint), "fingerprint": fingerprint, "ends": ends}

        members = [
            {
                "subject": subject, "issuer": held and held.issuer, "ends": held and held.ends,
                "lacks": lack(trust, subject, held), "fault": (held and held.fault) or None,
            }
            for subject, held in sorted(known.items())
        ]  # fmt: skip
        return {
            "phase": trust.phase, "since": trust.since, "current": authority(trust.current),
            "next": authority(trust.next) if trust.next else None, "former": sorted(trust.retired),
            "without": list(trust.without), "waitsFor": self._awaited(known), "members": members,
        }  # fmt: skip

    @answers("ca.rotate", effect="changes")
    async def rotate(self, asked: Asked) -> Answer:
        """Begin a rotation to the CA in the folder `next`, or let the one that runs wait for less."""
        params = asked.params
        async with self._lock:
            trust, urgent = self._trust(), params.get("now", False)
            if "next" in params:
                trust = await self._begun(trust, params["next"], urgent)
            elif not trust.next:
                raise RpcError("invalid", (
                    f"no rotation is under way: make the next CA (`odysseyctl ca init --cluster {self._issuer.cluster} "
                    "--dir DIR`), copy DIR to every orchestrator, and name it with --next DIR"
                ))  # fmt: skip
            if trust.present and urgent and not trust.urgent:
                raise RpcError("invalid", (
                    f"nothing was done: the thief may have a certificate of {trust.name(trust.next)} by now; make a "
                    "further CA (`odysseyctl ca init`), and name that with --next"
                ))  # fmt: skip
            if not trust.present:
                trust = replace(trust, present=self._present(asked.peer), urgent=urgent)
            without = {*trust.without, *await self._named(params.get("without", ()))}
            trust = replace(trust, without=sorted(without))
            if trust != self._issuer.trust:
                try:
                    await self._write(trust, asked.peer.subject)
                except StoreError as error:
                    raise RpcError("store_failed", f"{error}; then repeat the command") from error
        return await self.status(asked)

    def alarms(self) -> Iterator[Alarm]:
        """A rotation waits for people, so it must not be forgotten."""
        if (trust := self._issuer.trust).next:
            text = f"the CA is being rotated, phase {trust.phase}"
            yield Alarm(Severity.MINOR, "renewal/ca", text, "odysseyctl ca status", trust.since)

    def _trust(self) -> Trust:
        if not self._issuer.trust.current:
            raise RpcError("no_ca", "this orchestrator has neither a certificate nor a CA ([odysseyd] pki_dir, ca_dir)")
        return self._issuer.trust

    async def _begun(self, trust: Trust, folder: str, urgent: bool) -> Trust:
        try:
            if self._issuer.signs() is None:
                raise CaError("this orchestrator is not set up to sign ([odysseyd] ca_dir)")
            new = CertificateAuthority.load(Path(folder))
            if new.fingerprint == trust.next:
                return replace(trust, folders={**trust.folders, trust.next: folder})
            if new.cluster != self._issuer.cluster:
                raise CaError(f"the CA in {folder} is of the cluster {new.cluster}, not of {self._issuer.cluster}")
            if (name := common_name(new.certificate.subject)) in (*trust.retired, *map(trust.name, trust.trusted)):
                raise CaError(f"{name} in {folder} is or was this cluster's CA; `odysseyctl ca init` makes a new one")
            if time.time() < (begins := new.certificate.not_valid_before_utc.timestamp()):
                raise CaError(f"the CA in {folder} begins at {rfc3339(begins)}; was it made by a wrong clock?")
            if trust.next and (trust.urgent or not urgent):
                raise CaError(f"the rotation to {trust.name(trust.next)} has to end first: odysseyctl ca status")
            await new.signed(keys.request(keys.new_key()).encode(), "monitor", "trial")  # its key may be in a token
        except CaError as error:
            raise RpcError("invalid", f"nothing was done: {error}") from error
        return trust.begun(new.certificate, folder, time.time())

    def _present(self, caller: Caller) -> Mapping[str, str]:
        daemons = (peer for peer in self._hub.peers() if ROLES[peer.role].renews == "itself")
        found = {f"{peer.role}/{peer.name}": host_of(peer.address) for peer in daemons}
        return {**found, self._me: "", caller.subject: host_of(caller.address)}

    async def _named(self, names: Sequence[str]) -> list[str]:
        """The subjects that `--without` means."""
        others = sorted({*await self._members(), *self._issuer.trust.without} - {self._me})
        found = []
        for name in names:
            if len(meant := [one for one in others if name in (one, one.partition("/")[2])]) != 1:
                raise RpcError("invalid", f"nothing was done: --without {name} must name one of {', '.join(others)}")
            found += meant
        return found

    async def _members(self) -> dict[str, Held | None]:
        """Everybody whom a rotation would shut out, as far as they are known."""
        seen = await self._questions.try_ask(CONTROLLER, "switches", {}) or {}
        inventory, state = self._view.documents.get("inventory", {}), self._view.state()
        peers = [peer.certificate for peer in self._hub.peers() if peer.certificate is not None]
        daemons = {
            *(f"agent/{host}" for host in (*inventory.get("hosts", ()), *state.machines)),
            *(one.identity.subject for one in peers if ROLES[one.identity.role].renews == "itself"),
            *(one for one in self._issuer.trust.present if ROLES[one.partition("/")[0]].renews == "itself"),
            *(f"{role}/{name}" for name in self._hub.left() if (role := reserved_role(name))),
        }
        roles = {subject.partition("/")[0] for subject in daemons}
        daemons |= {f"{role}/{role}" for role in (PARTICIPANTS.keys() & expected(state)) - roles}
        found = {subject: self._renewals.held.get(subject) for subject in daemons}
        for subject in daemons - {one.identity.subject for one in peers}:
            if (held := found[subject]) is not None:
                found[subject] = replace(held, fault="it is not connected")
        for one in sorted(peers, key=lambda one: -one.begins):  # of several connections the oldest certificate counts
            if ROLES[one.identity.role].renews == "command":
                found[one.identity.subject] = Held(one.issuer, one.ends)
        for name in inventory.get("fabric", {}).get("switches", ()):
            told = seen.get("switches", {}).get(name, {})
            issuer = told.get("certificateIssuer")
            found[f"switch/{name}"] = Held(issuer, told["certificateEnds"]) if issuer else None
        return {**found, self._me: self._issuer.held()}

    def _awaited(self, members: Mapping[str, Held | None]) -> list[str]:
        trust = self._issuer.trust
        lacking = [one for one, held in sorted(members.items()) if trust.next and lack(trust, one, held)]
        counted = set(trust.present if trust.urgent else lacking) - set(trust.without)
        return [one for one in lacking if one in counted or one == self._me]

    async def _may_go_on(self) -> bool:
        awaited = self._awaited(await self._members())
        if followed := self._issuer.trust.present.keys() - awaited - self._followed:
            self._progressed, self._followed = time.monotonic(), self._followed | followed
        if self._issuer.trust.urgent and time.monotonic() - self._progressed >= URGENT_SECONDS:
            return self._me not in awaited
        return not awaited

    async def _write(self, trust: Trust, subject: str) -> None:
        before, name = self._issuer.trust, trust.name(trust.next or trust.current)
        text = f"phase {trust.phase}{', now' if trust.urgent else ''}"
        text += "".join(f", without {one}" for one in trust.without)
        steps: list[Step] = [
            account(subject, "ca.rotate", on=trust.next or trust.current, text=f"{name}: {text}"),
            NewEvent("ca.rotation", {"phase": trust.phase, "ca": name}, rfc3339(time.time())),
        ]
        if trust.signer() != before.signer() or before.urgent:
            # Tokens pin the CA that signed before, and a thief of its key may have made some.
            steps += [Set(one.key, None) for one in await self._store.list(tokens.PREFIX)]
        if trust.urgent or before.urgent:  # and may have signed in
            await self._sessions.end(lambda _: True, subject)
        await self._store.commit(Set(KEY, asdict(trust)), steps)
        _log.info("rotation to %s: %s", name, text)
        self._hub.changed()
        await self.follow()
