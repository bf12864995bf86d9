# SPDX-License-Identifier: AGPL-3.0-or-later
"""How much of the controller's time goes to devices that have a certificate and are no switch of the inventory.

Time is counted, not messages or bytes: what these cost differs a thousandfold, and the sender chooses. Switches of the
inventory are not slowed, for their answers and announcements would wait behind whatever a host makes them send.
"""

from __future__ import annotations

import threading
import time

from rdmp.ratelimit import RateLimiter

#: Of the processor, for one address: at once, and in a minute.
BURST_MILLISECONDS = 500
MILLISECONDS_PER_MINUTE = 3000
_ADDRESSES = 4096


class Allowance:
    """The time that each address has left; it outlasts its connections, whose threads share it."""

    def __init__(self) -> None:
        self._left = RateLimiter(BURST_MILLISECONDS, MILLISECONDS_PER_MINUTE, _ADDRESSES)
        self._lock = threading.Lock()

    def charge(self, address: str, seconds: float) -> float:
        """Take what was used; returns the seconds until there is time again."""
        with self._lock:
            return self._left.charge(address, time.monotonic(), 1000 * seconds)


class Pacer:
    """Holds back the thread that reads one connection; TCP then holds back the sender."""

    def __init__(self, allowance: Allowance, address: str) -> None:
        self.exempt = False
        self._allowance = allowance
        self._address = address
        self._used = 0.0
        self._ended = threading.Event()

    def wait(self) -> bool:
        """In the reading thread, before it reads on; tells whether there is still a reason to."""
        before, self._used = self._used, time.thread_time()
        if self.exempt:
            return True
        return not self._ended.wait(self._allowance.charge(self._address, self._used - before))

    def end(self) -> None:
        """The connection is over, and whatever it has sent is not read any more."""
        self._ended.set()
