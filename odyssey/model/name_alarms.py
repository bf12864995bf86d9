# SPDX-License-Identifier: AGPL-3.0-or-later
"""What is wrong with the name server, and cannot be seen there. Values in, values out."""

from __future__ import annotations

from collections.abc import Iterator

from odyssey.model.alarm import Alarm, Severity
from odyssey.model.naming import NAMES
from odyssey.model.sight import Sight, Silence
from rdmp.texts import plural
from rdmp.tls import DAY


def clock(sight: Sight) -> Iterator[Alarm]:
    """The name server signs and checks by the same clock, so all is well to it when no client accepts an answer.

    A signature of PowerDNS is valid for at least a week before and after it was made, so this comes in good time.
    """
    vitals = sight.vitals.get(NAMES, {})
    if not isinstance(vitals, Silence) and (days := int(abs(ahead := vitals.get("ahead", 0)) / DAY)):
        text = (
            f"the clock of the name server is {plural(days, 'day')} {'ahead of' if ahead > 0 else 'behind'} that of"
            " odysseyd; from 7 on, whoever validates may refuse its signatures"
        )
        yield Alarm(Severity.MAJOR, f"clock/{NAMES}", text, "let both follow NTP; timedatectl shows whether they do")
