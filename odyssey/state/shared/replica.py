# SPDX-License-Identifier: AGPL-3.0-or-later
"""What the entries of the shared log add up to, and the body of the next one. No I/O.

Values are kept as JSON text: that is a tenth of the memory, and no caller can change what was stored.
"""

from __future__ import annotations

import json
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, dataclass, field, replace
from itertools import accumulate
from operator import attrgetter
from typing import Any, NamedTuple

from odyssey.state.chain import Account, AuditHead, AuditRow
from odyssey.state.shared.database import AUDIT_ROWS, Position
from odyssey.state.store import (
    SCHEMA_VERSION,
    UNRATED_PUBLISHER,
    UNRATED_TOPICS,
    Conflict,
    Contents,
    Document,
    Holder,
    Meta,
    Set,
    Step,
    Written,
    beyond_their_half,
    encode,
)
from rdmp.events import Event, NewEvent

BODY_SIZE = 1_000_000
"""Characters after which a body takes no further commit or row."""
TERMS = 1000
"""Changes of the leader that are remembered."""
EMPTY = "{}"
_encode_body = json.JSONEncoder(separators=(",", ":")).encode
_number = attrgetter("n")


class _Document(NamedTuple):
    key: str
    revision: int  # 0: deleted
    text: str

    def parsed(self) -> Document:
        return Document(self.key, self.revision, json.loads(self.text))


class _Event(NamedTuple):
    n: int
    time: str
    topic: str
    text: str
    publisher: str | None

    @property
    def unrated(self) -> bool:
        return self.topic in UNRATED_TOPICS or (self.publisher or "").startswith(UNRATED_PUBLISHER)

    def parsed(self) -> Event:
        return Event(self.n, self.time, self.topic, json.loads(self.text), self.publisher)


@dataclass(frozen=True, slots=True)
class Forget:
    """The step that forgets events, by index."""

    events: Sequence[int]


@dataclass(frozen=True, slots=True)
class Lead:
    """The step that names the leader; None resigns."""

    holder: Holder | None


LogStep = Step | Forget | Lead


@dataclass(slots=True)
class Replica:
    """The whole store in memory, but for the rows of the audit log."""

    meta: Meta = field(default=Meta(SCHEMA_VERSION, "", 0))
    leader: Holder | None = None
    documents: dict[str, _Document] = field(default_factory=dict)
    events: list[_Event] = field(default_factory=list)
    last_event: int = 0
    audit_head: AuditHead = field(default_factory=AuditHead)
    torn: bool = False
    terms: tuple[Position, ...] = ()
    """The entries by which the leader changed: they tell whose entries stood, when those are long trimmed."""

    @classmethod
    def of(cls, contents: Contents, leader: Holder | None) -> Replica:
        """The inverse of `contents`."""
        documents = {one.key: _Document(one.key, one.revision, encode(one.value)) for one in contents.documents}
        events = [_Event(one.index, one.time, one.topic, encode(one.data), one.publisher) for one in contents.events]
        return cls(contents.meta, leader, documents, events, contents.last_event, contents.audit_head)

    def apply(self, text: str | bytes, at: Position | None = None) -> None:
        """Take in a line of a snapshot, or the body of the entry `at`; each of its fields may be left out.

        Raises ValueError, TypeError.
        """
        body = dict(json.loads(text))
        if body.get("torn"):
            self.documents, self.events = {}, []
        for document in map(_Document._make, body.get("documents", ())):
            if document.revision:
                self.documents[document.key] = document
            else:
                self.documents.pop(document.key, None)
        self.events += map(_Event._make, body.get("events", ()))
        if forgotten := set(body.get("forget", ())):
            self.events = [event for event in self.events if event.n not in forgotten]
        if "meta" in body:
            self.meta = Meta(**body["meta"])
        if "leader" in body:
            self.leader = body["leader"] and Holder(**body["leader"])
            self.terms = (*self.terms, at)[-TERMS:] if at else tuple(map(Position._make, body.get("terms", ())))
        self.last_event = body.get("lastEvent", self.last_event)
        self.audit_head = AuditHead(*body.get("auditHead", self.audit_head))
        self.torn = body.get("torn", self.torn)

    def bodies(self, audit: Sequence[AuditRow] = ()) -> Iterator[str]:
        """Bodies that turn any replica into this one: the lines of a snapshot, or the entries of an import."""
        yield _encode_body({"torn": True})
        yield from _chunks("documents", self.documents.values())
        yield from _chunks("events", self.events)
        for start in range(0, len(audit), AUDIT_ROWS):
            yield from _chunks("audit", audit[start : start + AUDIT_ROWS])
        yield _encode_body({
            "meta": asdict(self.meta), "leader": self.leader and asdict(self.leader), "lastEvent": self.last_event,
            "auditHead": self.audit_head, "terms": self.terms,
            **({} if self.torn else {"torn": False}),  # to say True again would empty the replica again
        })  # fmt: skip

    def lasted(self, term: Position, n: int) -> bool:
        """Whether the term that began with this entry lasted up to number `n`; one too old to know is taken to have."""
        if term not in self.terms:
            return len(self.terms) == TERMS and term.n < self.terms[0].n
        return not any(term.n < later.n <= n for later in self.terms)

    def copy(self) -> Replica:
        """One that stays as this is now, for a thread to read."""
        return replace(self, documents=dict(self.documents), events=list(self.events))

    def contents(self) -> Contents:
        """See `Store.contents`."""
        return Contents(self.meta, self.starting(""), self.read(0, len(self.events)), self.last_event, self.audit_head)

    def get(self, key: str) -> Document | None:
        """See `Store.get`."""
        return self.documents[key].parsed() if key in self.documents else None

    def starting(self, prefix: str) -> list[Document]:
        """See `Store.list`."""
        return [self.documents[key].parsed() for key in sorted(key for key in self.documents if key.startswith(prefix))]

    def read(self, after: int, limit: int) -> list[Event]:
        """See `Store.read`."""
        start = bisect_right(self.events, after, key=_number)
        return [event.parsed() for event in self.events[start : start + limit]]

    def read_back(self, before: int, limit: int) -> list[Event]:
        """See `Store.read_back`."""
        end = bisect_left(self.events, before, key=_number)
        return [event.parsed() for event in reversed(self.events[max(0, end - limit) : end])]

    def superseded(self, kept: int) -> list[int]:
        """The events that `Store.compact` forgets."""
        seen, superseded = set(), []
        for event in reversed(self.events):
            if event.topic.startswith("scaling."):
                kind = event.topic, event.publisher, frozenset(json.loads(event.text).get("metrics", ()))
                if kind in seen:
                    superseded.append(event.n)
                seen.add(kind)
        return superseded[kept:]

    def expired(self, kept: int, before: str, size: int) -> list[int]:
        """The events that `Store.trim` forgets, and those beyond the newest `size` characters."""
        unrated = [event for event in self.events if event.unrated]
        last = beyond_their_half(((event.n, len(event.text)) for event in reversed(unrated)), kept, size)
        events = [event for event in self.events if event.n > last or not event.unrated]
        count = len(events)
        young = next((place for place, event in enumerate(events) if event.time >= before), count)
        fitting = bisect_right(list(accumulate(len(event.text) for event in reversed(events))), size)
        old = events[: max(young, count - min(kept, fitting))]
        return [event.n for event in unrated if event.n <= last] + [event.n for event in old]


def _chunks(name: str, rows: Iterable[_Document | _Event | AuditRow]) -> Iterator[str]:
    chunk, size = [], 0
    for row in rows:
        chunk.append(row)
        if (size := size + len(row.text)) >= BODY_SIZE:
            yield _encode_body({name: chunk})
            chunk, size = [], 0
    if chunk:
        yield _encode_body({name: chunk})


class Draft:
    """The body of the next entry. Its commits see one another; the replica sees none before it is durable."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._documents: dict[str, _Document] = {}
        self._fields: dict[str, Any] = {}
        self._size = 0

    def add(self, guard: Set | None, then: Sequence[LogStep]) -> Written:
        """Add all of a commit or nothing. Raises Conflict, and ValueError or TypeError for what is no JSON."""
        documents: dict[str, _Document] = {}
        fields: dict[str, Any] = {}
        events: list[_Event] = []
        audit: list[AuditRow] = []
        forget: list[int] = []
        last = self._fields.get("lastEvent", self._replica.last_event)
        head = self._fields.get("auditHead", self._replica.audit_head)
        revision = self._set(guard, documents) if guard is not None else 0
        for step in then:
            match step:
                case Set():
                    self._set(step, documents)
                case NewEvent():
                    fields["lastEvent"] = last = last + 1
                    events.append(_Event(last, step.time, step.topic, encode(step.data), step.publisher))
                case Account():
                    head, row = head.link(step.fields)
                    fields["auditHead"] = head
                    audit.append(row)
                case Meta():
                    fields["meta"] = asdict(step)
                case Lead():
                    fields["leader"] = step.holder and asdict(step.holder)
                case Forget():
                    forget += step.events
        self._documents |= documents
        self._fields |= fields
        for name, rows in (("events", events), ("audit", audit), ("forget", forget)):
            if rows:
                self._fields.setdefault(name, []).extend(rows)
        self._size += sum(len(row.text) for rows in (documents.values(), events, audit) for row in rows)
        return Written(revision, tuple(event.n for event in events))

    @property
    def full(self) -> bool:
        """Whether the next commit has to wait for another entry."""
        return self._size >= BODY_SIZE or len(self._fields.get("audit", ())) >= AUDIT_ROWS

    def _set(self, step: Set, documents: dict[str, _Document]) -> int:
        key = step.key
        found = documents.get(key) or self._documents.get(key) or self._replica.documents.get(key)
        revision = found.revision if found else 0
        if step.expect not in (None, revision):
            raise Conflict(key, step.expect or 0, found.parsed() if found and revision else None)
        gone = step.value is None
        documents[key] = _Document(key, 0, "") if gone else _Document(key, revision + 1, encode(step.value))
        return documents[key].revision

    def body(self) -> str:
        """JSON in ASCII, which every database takes; `EMPTY` if nothing was added."""
        return _encode_body(self._fields | ({"documents": list(self._documents.values())} if self._documents else {}))
