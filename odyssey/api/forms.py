# SPDX-License-Identifier: AGPL-3.0-or-later
"""The check of a call's form. It comes before that of roles, so everybody with a certificate can cause its work."""

from __future__ import annotations

import time

import schemas
from odyssey.api.method import Params
from rdmp.ratelimit import RateLimiter
from rdmp.rpc import RpcError, check_call

WORDING_MS = 1000
"""Of the processor, at once and in a minute, for the faults of one subject. A slip takes less than one."""
_SUBJECTS_KEPT = 4096


class Forms:
    """To see that a call is wrong is quick; to tell why can take a thousand times as long."""

    def __init__(self) -> None:
        self._used = RateLimiter(WORDING_MS, WORDING_MS, _SUBJECTS_KEPT)

    def check(self, subject: str, schema: str, method: str, params: Params) -> None:
        """As `check_call`, but without faults for a subject that has used up its time for them."""
        if method in schemas.document(schema)["properties"]:
            if schemas.valid(f"{schema}#/properties/{method}", params):
                return
            if wait := self._used.charge(subject, time.monotonic(), 0):
                text = f"after so many wrong calls, faults are told again in {wait + 1:.0f} s"
                raise RpcError("invalid", f"the parameters of {method} are not valid; {text}")
        began = time.thread_time()
        try:
            check_call(schema, method, params)
        finally:
            self._used.charge(subject, time.monotonic(), 1000 * (time.thread_time() - began))
