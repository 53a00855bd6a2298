"""The test double's rules for an unfinished record's crashes and retry schedule. Times are in seconds."""

import base64
import math
from dataclasses import dataclass, replace
from typing import Self

from warifu._wire import Body, Message

_DUE_IN_MAX = 400 * 86_400
_NOTE_BYTES_MAX = 128


@dataclass(frozen=True)
class Progress:
    crashes: int = 0  # consecutive grants whose lease expired without a report
    reported: int = 0  # the latest attempt that has reported a failure
    at: float = 0  # when it did so, or when the latest crashed lease ended
    not_before: float | None = None  # when the next run is due; infinite if the event was given up
    note: str = ""  # in base64

    @classmethod
    def after(cls, failure: Message, attempt: int, now: float) -> Self:
        delay = math.inf if failure.get("giveUp", False) else failure.seconds("dueIn")
        return cls(reported=attempt, at=now, not_before=now + delay, note=failure.get("note", ""))

    @property
    def holds_back(self) -> bool:
        return self.crashes > 0 or self.not_before is not None or self.note != ""

    def with_crash(self, at: float) -> Self:
        return replace(self, crashes=self.crashes + 1, at=at)

    def past(self, gate: Message, attempt: int, now: float) -> Progress | None:
        """Returns the progress that a takeover stores, or None if the gate defers it."""
        if gate.get("restart", False) and gate.get("expectedAttempt", 0) in (0, attempt):
            return Progress()
        if self.crashes > gate.get("crashesMax", 0) or self._due_in(now) > 0:
            return None
        return replace(self, not_before=None)

    def message(self, attempt: int, now: float) -> Body:
        due_in = self._due_in(now)
        body: Body = {"crashes": self.crashes, "attempt": attempt, "age": f"{now - self.at:.6f}s", "note": self.note}
        if due_in == math.inf:
            return body | {"givenUp": True}
        return body | {"dueIn": f"{due_in:.6f}s"} if due_in > 0 else body

    def _due_in(self, now: float) -> float:
        return 0 if self.not_before is None else self.not_before - now


def invalid_field(save: Message) -> str | None:
    """Returns the field for which the server refuses a save's failure."""
    failure = save.child("failure")
    if ("failure" in save.fields) == bool(save.fields.get("steps")):
        return "failure"
    if len(base64.b64decode(failure.get("note", ""))) > _NOTE_BYTES_MAX:
        return "failure.note"
    return None if 0 <= failure.seconds("dueIn") <= _DUE_IN_MAX else "failure.due_in"
