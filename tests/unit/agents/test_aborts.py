# SPDX-License-Identifier: AGPL-3.0-or-later
"""A start that failed does not bar the way back to the release before."""

from agents.aborts import ABORTED_KEPT, Aborts
from agents.spec import Operation

KNOWN = {"prepare": None, "stages": {"stop": {"nodes": ["shop-app-1"]}}}


def test_nothing_is_written_where_an_older_agent_has_to_understand_it() -> None:
    assert Aborts({}).note("t1", Operation.parse(KNOWN), KNOWN) == {"undone/t1": KNOWN}


def test_those_of_other_releases_are_taken_and_go_in_their_turn() -> None:
    state = {"aborted/old": KNOWN, "undone/new": KNOWN | {"unknown": None}}
    aborts, operation = Aborts(state), Operation.parse(KNOWN)
    assert aborts.operations == {"old": operation, "new": None}
    changes = [aborts.note(f"t{number}", operation, KNOWN) for number in range(ABORTED_KEPT)]
    assert changes[-2]["aborted/old"] is None and changes[-1]["undone/new"] is None
