# SPDX-License-Identifier: AGPL-3.0-or-later
"""Has hosts hand secrets to each other, and forget those that they need no more. What passes here is sealed."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from odyssey.deciding.secrets import Bring, Forget, Held, errands, giver
from odyssey.model.holdings import secret_key
from odyssey.model.sight import Silence
from odyssey.orchestrator.halt import Halt
from odyssey.orchestrator.questions import Questions, each
from odyssey.planning.secrets import may_have, uses
from odyssey.state.view import StateView
from rdmp.rpc import RpcError

_log = logging.getLogger(__name__)
LOOK_SECONDS = 30.0
"""Seconds between two looks at what hosts have, while nothing changes."""
AT_ONCE = 16
"""Errands that are run at a time."""


class Couriers:
    """Looks whenever the state or the connected hosts have changed, which it notices within `interval` seconds."""

    def __init__(self, view: StateView, questions: Questions, interval: float) -> None:
        self._view = view
        self._questions = questions
        self._interval = interval
        self._running = asyncio.Semaphore(AT_ONCE)

    async def run(self, halt: Halt) -> None:
        """Loop until cancelled."""
        loop, seen, looked = asyncio.get_running_loop(), None, 0.0
        while True:
            now = self._view.index, self._questions.present()
            if not halt.why() and (now != seen or loop.time() - looked >= LOOK_SECONDS):
                try:
                    seen, looked = (now if await self.once() else None), loop.time()
                except Exception:  # the loop must outlive whatever one round meets
                    _log.exception("secrets were not brought to all hosts; trying again in %g s", self._interval)
            await asyncio.sleep(self._interval)

    async def once(self) -> bool:
        """Run all errands that there are now; False if one has to be run again."""
        if not self._view.state().secrets:
            return True
        held = await self.held(self._questions.agents())
        snapshot = self._view.snapshot({}, self._questions.present(), {})
        done = await asyncio.gather(*(self._run(errand) for errand in errands(snapshot, held)))
        return all(done)

    async def provide(self, starting: Mapping[str, Iterable[Mapping[str, Any]]]) -> None:
        """See that hosts have the secrets of the nodes (specifications) that they are about to start.

        Who cannot get one says so itself when it starts the node.
        """
        wanted = {
            (host, secret_key(spec["platform"], name), version)
            for host, specs in starting.items()
            for spec in specs
            for name, version in spec.get("secretVersions", {}).items()
        }
        if not wanted:
            return
        held = await self.held({host for host, _, _ in wanted})
        missing = [one for one in sorted(wanted) if one[2] not in held.get(one[0], {}).get(one[1], ())]
        if missing:
            everywhere = await self.held(self._questions.agents())
            snapshot = self._view.snapshot({}, self._questions.present(), {})
            known, found = uses(snapshot), []
            for host, key, version in missing:
                holders = [one for one, has in everywhere.items() if version in has.get(key, ())]
                if (source := giver(holders, may_have(snapshot, key, known.get(key)) or ())) is not None:
                    found.append(Bring(key, version, source, host))
            await asyncio.gather(*map(self._run, found))

    async def certificates(self) -> dict[str, Mapping[str, Any]]:
        """What each host that answers says of itself: its certificate and the versions that it has."""
        answers = await each(self._questions.agents(), lambda host: self._questions.try_ask(host, "secrets", {}))
        return {host: answer for host, answer in answers.items() if answer is not None}

    async def held(self, hosts: Iterable[str]) -> Held:
        """The versions that each of these hosts has, of those that answer."""
        answers = await each(hosts, lambda host: self._questions.try_ask(host, "secrets", {}))
        return {host: answer["versions"] for host, answer in answers.items() if answer is not None}

    async def hand_in(self, key: str, version: str, sealed: Mapping[str, str]) -> tuple[str, Sequence[str]]:
        """Have hosts keep a new value; returns its version, and who did not take it and why.

        Where the value is the one that the secret has already, that is the version it has. Raises RpcError if no host
        took it.
        """
        known = self._view.state().secrets.get(key)
        before = known.version if known is not None and not known.removed and known.version != version else None
        asked = {"secret": key, "version": version, **({"before": before} if before is not None else {})}
        answers = await each(
            sealed, lambda host: self._questions.told(host, "keep_secret", {**asked, "sealed": sealed[host]})
        )
        refused = [f"{host}: {answer.reason}" for host, answer in answers.items() if isinstance(answer, Silence)]
        compared = {answer["same"] for answer in answers.values() if not isinstance(answer, Silence)}
        if not compared:
            raise RpcError("failed", f"no host has taken the value of {key}: {'; '.join(refused)}")
        same = True in compared and False not in compared
        return before if same and before is not None else version, refused

    async def _run(self, errand: Bring | Forget) -> bool:
        async with self._running:
            try:
                if isinstance(errand, Bring):
                    await self._bring(errand)
                else:
                    told = {"secret": errand.secret, "versions": list(errand.versions)}
                    await self._questions.ask(errand.host, "forget_secret", told)
            except RpcError as error:
                _log.warning("secret %s of %s: %s", errand.secret, errand.host, error)
                return False
        return True

    async def _bring(self, errand: Bring) -> None:
        what = {"secret": errand.secret, "version": errand.version}
        certificate = (await self._questions.ask(errand.host, "secrets", {}))["certificate"]
        to = {"host": errand.host, "certificate": certificate}
        sealed = await self._questions.ask(errand.giver, "seal_secret", {**what, **to})
        await self._questions.ask(errand.host, "keep_secret", {**what, "sealed": sealed["sealed"]})
        _log.info("host %s got secret %s from %s", errand.host, errand.secret, errand.giver)
