# SPDX-License-Identifier: AGPL-3.0-or-later
"""How a peer keeps its certificate good and follows a rotation of the CA (docs/certificates.md).

The peer says what it holds (``certificate.watch``), and the orchestrator answers as soon as there is something to do.
So the peer's clock does not decide when, and nothing has to be remembered across a restart of either.
"""

from __future__ import annotations

import asyncio
import logging
import random
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import schemas
from rdmp import keys
from rdmp.endpoints import Endpoint
from rdmp.enrolment import EnrolmentError, ask_trusted, pki_files
from rdmp.rpc import PeerAbsent, RpcError

Json = Mapping[str, Any]
Call = Callable[[str, Json, float], Awaitable[Json]]
"""Calls the leading orchestrator: method, parameters, timeout in seconds."""

WAIT_SECONDS = 30.0
"""How long an orchestrator with nothing to tell keeps its answer; files replaced by hand are seen after that."""
ANSWER_SECONDS = 20.0
PAUSE_SECONDS = 0.5
"""Between two rounds.  It doubles with each failure, up to RETRY_SECONDS."""
RETRY_SECONDS = 60.0
FAILURES = (RpcError, EnrolmentError, OSError, ValueError)

_log = logging.getLogger(__name__)


class Renewer:
    """Looks after the files in one folder.  All methods but ``run`` raise one of FAILURES."""

    def __init__(self, folder: Path, call: Call, enrolment: Sequence[Endpoint] = ()) -> None:
        self._folder = folder
        self._files = pki_files(folder)
        self._call = call
        self._enrolment = enrolment
        self._fault = ""
        self._renewed = False

    async def run(self) -> None:
        """Go on for ever."""
        pause = PAUSE_SECONDS
        while True:
            await asyncio.sleep(pause * random.uniform(0.5, 1.0))
            try:
                await self._round()
            except PeerAbsent:
                pause = PAUSE_SECONDS  # whoever dials tells of it
            except FAILURES as error:
                if str(error) != self._fault:
                    _log.warning("cannot keep the certificate in %s up to date: %s; trying again", self._folder, error)
                pause, self._fault = min(2 * pause, RETRY_SECONDS), str(error)
            else:
                pause, self._fault = PAUSE_SECONDS, ""

    async def _round(self) -> None:
        own, now = self._files.certificate(), time.time()
        # One that has not begun only once: it may be our clock that is wrong.
        if self._enrolment and (now >= own.ends or (now < own.begins and not self._renewed)):
            await renew_late(self._folder, self._enrolment)
            self._renewed = True
        elif await self.watch(0.0 if self._fault else WAIT_SECONDS):
            await self.renew()

    async def watch(self, wait: float = 0.0) -> bool:
        """Show what is here, and take the CAs that are trusted; return whether it is time to renew.

        The orchestrator lets open connections go on under the certificate that is shown: nobody has to connect again.
        """
        params = {
            **_shown(self._folder, keys.read_key(self._files.key)), "wait": wait, "fault": self._fault[:1000],
            "trusts": list(keys.authorities(self._files.ca.read_text(encoding="utf-8"))),
        }  # fmt: skip
        answer = _checked("watched", await self._call("certificate.watch", params, wait + ANSWER_SECONDS))
        await asyncio.to_thread(keys.trust, self._folder, answer["ca"])
        return bool(answer["renew"])

    async def renew(self) -> None:
        """Get a certificate for a new key."""
        key = keys.new_key()
        await _take(self._folder, key, await self._call("certificate.renew", _shown(self._folder, key), ANSWER_SECONDS))


async def renew_late(folder: Path, enrolment: Sequence[Endpoint]) -> None:
    """Get a certificate without a connection, for the old key, whose signature proves who we are; raises FAILURES."""
    files, reasons = pki_files(folder), []
    key, bundle = keys.read_key(files.key), files.ca.read_text(encoding="utf-8")
    for endpoint in enrolment:
        try:
            answer = await ask_trusted(endpoint, bundle, "enrol.renew", _shown(folder, key))
        except EnrolmentError as error:
            reasons.append(str(error))
        else:
            await _take(folder, key, answer)
            return
    raise EnrolmentError("; ".join(reasons))


def _shown(folder: Path, key: keys.Key) -> Json:
    return {"certificate": pki_files(folder).cert.read_text(encoding="utf-8"), "csr": keys.request(key)}


async def _take(folder: Path, key: keys.Key, answer: Json) -> None:
    me, answer = pki_files(folder).identity(), _checked("renewed", answer)
    await asyncio.to_thread(keys.install, folder, me, key, answer["certificate"], answer["ca"])
    _log.info("the certificate of %s was renewed", me)


def _checked(kind: str, answer: Json) -> Json:
    if faults := schemas.validate(f"certificate-answers#/properties/{kind}", answer):
        raise RpcError("bad_answer", f"the orchestrator's answer is not valid: {faults[0].message}", faults)
    return answer
