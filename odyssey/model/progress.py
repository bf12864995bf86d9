# SPDX-License-Identifier: AGPL-3.0-or-later
"""What the progress messages of a service call mean, for odysseyctl and for the page alike. It has no clock."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from rdmp.printable import clean
from rdmp.texts import plural, seconds

_RANK = {
    "waiting": 0, "preparing": 1, "draining": 1, "watching": 1, "fetching": 1, "committed": 2, "aborted": 3,
    "finished": 3,
}  # fmt: skip
_ENDED = 3
_DONE_BY_PARTICIPANT = {"yes", "done", "aborted"}


@dataclass(slots=True)
class Step:
    """One step of a plan as far as it is known. Times are seconds of a monotonic clock."""

    number: int
    title: str
    state: str = "waiting"
    tx: str | None = None
    started: float | None = None
    ended: float | None = None
    reason: str = ""
    participants: dict[str, str] = field(default_factory=dict)
    note: str = ""

    @property
    def over(self) -> bool:
        """Whether nothing more happens in this step."""
        return _RANK[self.state] >= _ENDED

    def elapsed(self, now: float) -> float | None:
        """Seconds that the step has taken; None before it begins."""
        return None if self.started is None else (self.ended or now) - self.started

    def waits_for(self) -> list[str]:
        """The participants whose answer is still missing."""
        if self.over:
            return []
        return [name for name, state in self.participants.items() if state not in _DONE_BY_PARTICIPANT]


class ProgressModel:
    """Folds progress messages into steps; `apply` returns a line for each thing that changed.

    A message may come twice (a repeated call is told its history again): steps only move forward.
    """

    def __init__(self) -> None:
        self.steps: list[Step] = []
        self.text = ""
        self.notes: list[str] = []
        self.nodes: dict[str, str] = {}

    def apply(self, message: Mapping[str, Any], now: float) -> list[str]:
        """Take one message that came at `now`. Unknown kinds are ignored: an older client meets a newer server."""
        handlers = {
            "plan": self._plan, "tx": self._tx, "stage": self._stage, "drain": self._drain, "quiet": self._quiet,
            "node": self._node, "message": self._message, "watch": self._watch, "fetch": self._fetch,
        }  # fmt: skip
        handler = handlers.get(str(message.get("kind")))
        if handler is None:
            return []
        if message["kind"] != "message" and self.text.startswith("waiting for "):
            self.text = ""  # nothing tells the end of a wait but that the call goes on
        return [clean(line) for line in handler(message, now)]

    def _plan(self, message: Mapping[str, Any], now: float) -> list[str]:
        notes = [note for note in map(str, message.get("notes", [])) if note not in self.notes]
        self.notes += notes
        steps = [(int(step["step"]), str(step["title"])) for step in message.get("steps", [])]
        if steps == [(step.number, step.title) for step in self.steps]:
            return notes
        self.steps = [Step(number, title) for number, title in steps]
        lines = [f"plan: {plural(len(steps), 'step')}, {plural(len(message.get('changes', [])), 'change')}"]
        return lines + [f"  {number}. {title}" for number, title in steps] + notes

    def _tx(self, message: Mapping[str, Any], now: float) -> list[str]:
        step = self._step_of(message)
        new_transaction = step.tx is not None and step.tx != message.get("id")
        state = str(message.get("state", step.state))
        if _RANK.get(state, -1) < _RANK[step.state] and not new_transaction:
            return []
        lines = self._pass_by(step, now)
        step.tx = str(message.get("id", ""))
        lines += self._participants(step, message.get("participants") or {})
        if state in _RANK and (state != step.state or new_transaction):
            step.started = now if new_transaction or step.started is None else step.started
            step.state = state
            step.ended = now if step.over else None
            step.reason = str(message.get("reason") or "")
            self.text = step.reason or self.text
            lines.append(self._state_line(step, now))
        return lines

    def _stage(self, message: Mapping[str, Any], now: float) -> list[str]:
        step = self._step_of(message)
        note = f"{message.get('stage')}: {message.get('participant')} {message.get('state')}"
        if step.note == note or step.over:
            return []
        step.note = note
        return [f"{self._label(step)}: {note}"]

    def _drain(self, message: Mapping[str, Any], now: float) -> list[str]:
        counts: Mapping[str, Any] = message.get("nodes") or {}
        told = {node: f"({left})" if isinstance(left, str) else left for node, left in counts.items()}
        texts = [f"{node} {'unknown' if left is None else left}" for node, left in told.items()]
        return self._wait(f"connections: {', '.join(texts)}", message, now)

    def _quiet(self, message: Mapping[str, Any], now: float) -> list[str]:
        rates: Mapping[str, Any] = message.get("ports") or {}
        texts = [f"port {port} {'unknown' if rate is None else f'{rate:g}/s'}" for port, rate in rates.items()]
        return self._wait(f"packets on {message.get('switch')}: {', '.join(texts)}", message, now)

    def _watch(self, message: Mapping[str, Any], now: float) -> list[str]:
        return self._wait("; ".join(f"{name}: {text}" for name, text in message["subjects"].items()), message, now)

    def _fetch(self, message: Mapping[str, Any], now: float) -> list[str]:
        """Hosts get images or volumes: how far each has come. A line is told for each tenth, and less on a terminal."""
        step = self._step_of(message)
        if step.over:
            return []
        lines = self._pass_by(step, now)
        before, step.note = step.note, "; ".join(_coming(*host) for host in message["hosts"].items())
        if step.state == "waiting":
            step.state, step.started = "fetching", now
            return [*lines, self._state_line(step, now)]
        tenths = [re.sub(r"\d%", "0%", note) for note in (before, step.note)]
        return lines if tenths[0] == tenths[1] else [*lines, f"{self._label(step)}: {step.note}"]

    def _wait(self, note: str, message: Mapping[str, Any], now: float) -> list[str]:
        """A step that waits tells what for; it is the first one that is not over."""
        step = next((step for step in self.steps if not step.over), None)
        if step is None:
            return []
        remaining = message.get("remaining")
        changed = not step.note.startswith(note)
        step.note = note + (f"; at most {remaining:g} s more" if isinstance(remaining, int | float) else "")
        if step.state == "waiting":
            step.state, step.started = "watching" if message["kind"] == "watch" else "draining", now
        return [f"{self._label(step)}: {step.note}"] if changed else []

    def _node(self, message: Mapping[str, Any], now: float) -> list[str]:
        node, state = str(message.get("node", "")), str(message.get("state") or message.get("phase") or "")
        if self.nodes.get(node) == state:
            return []
        self.nodes[node] = state
        return [f"node {node}: {state}"]

    def _message(self, message: Mapping[str, Any], now: float) -> list[str]:
        text = str(message.get("text", ""))
        if text == self.text:
            return []
        self.text = text
        return [text]

    def _step_of(self, message: Mapping[str, Any]) -> Step:
        """The step that the message names by number or by transaction; a new one if the plan was not seen."""
        number, tx = message.get("step"), message.get("id")
        for step in self.steps:
            if step.number == number or (number is None and tx is not None and step.tx == tx):
                return step
        step = Step(int(number or len(self.steps) + 1), str(message.get("title") or tx or ""))
        self.steps.append(step)
        return step

    def _pass_by(self, current: Step, now: float) -> list[str]:
        """Steps run in order, so those before `current` are over (a drain does not say so itself)."""
        lines = []
        for step in self.steps[: self.steps.index(current)]:
            if not step.over:
                step.state, step.ended, step.note = "finished", now, ""
                lines.append(self._state_line(step, now))
        return lines

    def _participants(self, step: Step, participants: Mapping[str, Any]) -> list[str]:
        changed = [
            f"{name} {state}"
            for name, state in participants.items()
            if step.participants.get(name) != state and (name in step.participants or state != "waiting")
        ]
        step.participants.update({str(name): str(state) for name, state in participants.items()})
        return [f"{self._label(step)}: {', '.join(changed)}"] if changed else []

    def _state_line(self, step: Step, now: float) -> str:
        elapsed = step.elapsed(now)
        took = f" in {seconds(elapsed)}" if step.over and elapsed is not None else ""
        why = f": {step.reason}" if step.reason else ""
        return f"{self._label(step)}: {step.title}: {step.state}{took}{why}"

    def _label(self, step: Step) -> str:
        return f"step {step.number}/{max(len(self.steps), step.number)}"


def _coming(host: str, told: Mapping[str, Any]) -> str:
    """How far a host has come with an image or a volume."""
    if not told:
        return f"{host} waits"
    if not told["done"] or not told["size"]:
        return f"{host} from {told['from']}"
    share = min(99, 100 * told["done"] // told["size"])
    # The whole grows with each image that begins, and then the share falls.
    return f"{host} {share}% of {max(1, told['size'] >> 20)} MiB from {told['from']}"
