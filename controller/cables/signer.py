# SPDX-License-Identifier: AGPL-3.0-or-later
"""Signs the LLDP frames that the controller sends out of switch ports, with an HMAC-SHA-256 (RFC 2104).

It is over datapath id, port and time, so that nobody but the controller itself can say where a cable leads.  Pure.
"""

from __future__ import annotations

import hashlib
import hmac

from rdmp.lldp import Announcement

TIME_BYTES = 8


def age(heard: Announcement, now: int) -> int:
    """Return the milliseconds since an announcement was signed."""
    return now - int.from_bytes(heard.signature[:TIME_BYTES], "big")


class Signer:
    """Signs announcements and knows its own again; ``max_age`` is in milliseconds."""

    def __init__(self, key: bytes, max_age: int) -> None:
        self._key = key
        self._max_age = max_age

    def frame(
        self,
        source_mac: int,
        datapath_id: int,
        port: int,
        now: int,
        size: int = 0,
        *,
        overload: bool = False,
        answered: bool = False,
        beacon: bool = False,
        misplaced: bool = False,
    ) -> bytes:
        """Return the frame that a port shall send, padded to ``size`` bytes; ``now`` is in ms of any steady clock.

        The flags are those of `Announcement`.
        """
        time = now.to_bytes(TIME_BYTES, "big")
        signature, ttl = time + self._digest(datapath_id, port, time), max(1, self._max_age // 1000)
        said = Announcement(datapath_id, port, signature, size, ttl, overload, answered, beacon, misplaced)
        return said.frame(source_mac.to_bytes(6, "big"))

    def trusts(self, heard: Announcement, now: int) -> bool:
        """Tell whether an announcement is ours and not an old one that somebody plays back."""
        time, digest = heard.signature[:TIME_BYTES], heard.signature[TIME_BYTES:]
        if not hmac.compare_digest(digest, self._digest(heard.datapath_id, heard.port, time)):
            return False
        return 0 <= age(heard, now) <= self._max_age

    def _digest(self, datapath_id: int, port: int, time: bytes) -> bytes:
        text = datapath_id.to_bytes(8, "big") + port.to_bytes(4, "big") + time
        return hmac.digest(self._key, text, hashlib.sha256)
