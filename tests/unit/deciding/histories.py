# SPDX-License-Identifier: AGPL-3.0-or-later
"""Random histories of one network: nodes die, hosts are emptied or lost, people change their minds at any moment."""

from __future__ import annotations

import itertools
import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache

from odyssey.deciding.mover import COMING, Member, Move, Terms
from odyssey.deciding.verdicts import Kind
from odyssey.model.state import ADMITTED, STANDBY

HOSTS = ("a", "b", "c", "d")
TROUBLE = 150
"""Rounds in which things happen; afterwards the network has to become what is wanted."""
ROUNDS = 400
Mover = Callable[[Sequence[Member], Terms], Move]
_member = lru_cache(maxsize=4096)(Member)  # most stay the same from round to round, and frozen values are slow to make


@dataclass(slots=True)
class Node:
    """A node; `age` are its rounds without a break in this phase."""

    name: str
    revision: int
    host: str
    phase: str = ADMITTED
    up: bool = True
    age: int = 9


@dataclass
class History:
    """One network under one mover. `run` raises AssertionError where a promise is broken."""

    seed: int
    mover: Mover
    nodes: list[Node] = field(default_factory=list)
    lost: frozenset[str] = frozenset()
    emptied: frozenset[str] = frozenset()

    def __post_init__(self) -> None:
        self.random = random.Random(self.seed)
        self.names = (f"n{number}" for number in itertools.count(1))
        count, surge = self.random.randint(1, 8), self.random.randint(0, 3)
        unavailable = self.random.randint(0 if surge else 1, min(2, count))
        self.terms = Terms(count, self.random.randint(0, 2), 1, 1, surge, unavailable)
        self.soak = self.random.randint(0, 3)
        self.newest = self.canary_since = 1
        self.nodes = [Node(next(self.names), 1, self.random.choice(HOSTS)) for _ in range(count)]

    def run(self) -> int:
        """Live through it; returns how many rounds the way to the goal took at last."""
        for now in range(ROUNDS):
            if now < TROUBLE:
                self._happen(now)
            elif now == TROUBLE:
                self.lost = self.emptied = frozenset()
                self.terms = replace(self.terms, paused=False)
            if self.terms.canary is not None and now - self.canary_since > 15:
                self.terms = replace(self.terms, canary=None)  # it was found good
            if self.terms.safe != self.terms.wanted and self._settled():
                self.terms = replace(self.terms, safe=self.terms.wanted)
            members = [self._member(node) for node in self.nodes]
            step = self.mover(members, self.terms)
            self._check(members, step)
            if now > TROUBLE and not step and self._settled() and not self._coming():
                return now - TROUBLE
            self._carry_out(step)
        raise AssertionError(f"seed {self.seed}: never done: {self.terms} {self.nodes} {step}")

    def _happen(self, now: int) -> None:
        terms, chance = self.terms, self.random.random()
        if chance < 0.04:  # another wish, at any moment
            self.newest += 1
            canary = self.random.randint(1, terms.count) if self.random.random() < 0.5 else None
            self.canary_since = now
            self.terms = replace(terms, wanted=self.newest, canary=canary, paused=False)
        elif chance < 0.06:
            self.terms = replace(terms, wanted=terms.safe, canary=None, paused=False)  # undone
        elif chance < 0.08:
            self.terms = replace(terms, paused=not terms.paused)
        elif chance < 0.10:
            self.emptied = frozenset(self.random.sample(HOSTS, self.random.randint(0, 1)))
        elif chance < 0.12:
            self.lost = frozenset(self.random.sample(HOSTS, self.random.randint(0, 1)))
        elif chance < 0.13:
            self.terms = replace(terms, count=self.random.randint(1, 8))
        for node in self.nodes:
            node.up = node.up and self.random.random() > 0.01

    def _member(self, node: Node) -> Member:
        terms = self.terms
        fits = node.revision == terms.wanted or (node.phase != ADMITTED and node.revision == terms.safe)
        verdict = Kind.KEEP
        if node.host in self.lost or not node.up:
            verdict = Kind.GONE
        elif node.host in self.emptied or not (fits or terms.paused):
            verdict = Kind.LEAVE
        well = verdict is not Kind.GONE and node.phase != COMING
        proven, displaced = well and node.age >= self.soak, verdict is Kind.LEAVE and node.host in self.emptied
        return _member(node.name, node.revision, node.phase, verdict, True, well, proven, displaced=displaced)

    def _check(self, members: Sequence[Member], step: Move) -> None:
        """What is promised of every step."""
        terms = self.terms
        admitted = [one for one in members if one.phase == ADMITTED and one.verdict is not Kind.GONE]
        serving = [one for one in admitted if one.serves and (one.proven or one.verdict is Kind.LEAVE)]
        left = [one for one in serving if one.name not in step.withdraw]
        enough = left == serving or len(left) >= terms.count - terms.unavailable
        assert enough, self._told("too few serve", members, step)
        most = max(terms.count + terms.surge, len(admitted))
        assert len(admitted) + len(step.admit) <= most, self._told("too many", members, step)
        fresh = [one for one in members if one.revision == terms.wanted and one.verdict is not Kind.GONE]
        if terms.canary is not None and terms.wanted != terms.safe:
            coming = len(fresh) + step.start.get(terms.wanted, 0)
            assert coming <= max(terms.canary, len(fresh)), self._told("more than the canary", members, step)
        assert not set(step.admit) & set(step.retire), self._told("admitted and retired", members, step)

    def _told(self, what: str, members: Sequence[Member], step: Move) -> str:
        return f"seed {self.seed}: {what}: {self.terms} {members} {step}"

    def _carry_out(self, step: Move) -> None:
        gone = {*step.remove, *step.withdraw, *step.retire}
        free = [host for host in HOSTS if host not in self.lost | self.emptied]
        nodes = []
        for node in self.nodes:
            if node.name in step.admit:
                nodes.append(replace(node, phase=ADMITTED, age=0))
            elif node.phase == COMING and self.random.random() < 0.5:
                if self.random.random() < 0.9:  # or else it was refused
                    nodes.append(replace(node, phase=STANDBY, age=0))
            elif node.name not in gone and not (node.phase == COMING and node.host in self.lost):
                node.age += 1
                nodes.append(node)
        for revision, count in step.start.items():
            nodes += [Node(next(self.names), revision, self.random.choice(free), COMING, age=0) for _ in range(count)]
        self.nodes = nodes

    def _coming(self) -> bool:
        return any(node.phase == COMING for node in self.nodes)

    def _settled(self) -> bool:
        """Whether the network is what is wanted."""
        admitted = [node for node in self.nodes if node.phase == ADMITTED]
        there = len(admitted) == self.terms.count and self.terms.canary is None
        return there and all(node.up and node.revision == self.terms.wanted for node in admitted)
