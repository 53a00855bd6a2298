"""Remembers the results that no record has: those of unprotected runs, and those whose save was refused.

If this client runs the event again, it saves them instead of repeating their steps.
"""

import time
from collections import OrderedDict
from dataclasses import dataclass, field

from warifu import _threads
from warifu._event import Digest, Event
from warifu._lease import Grant
from warifu._step_report import StepReport

_BYTES_MAX = 16 << 20
_STEP_OVERHEAD = 1024
_AGE_MAX = 3600  # keeps a result from outliving its record, whose ID could be used again


@dataclass
class _Entry:
    digests: frozenset[Digest]
    fence: int = 0  # of the latest grant that has added a step; 0 for an unprotected run
    attempt: int = 0  # of the same grant
    at: float = field(default_factory=time.monotonic)
    steps: dict[str, StepReport] = field(default_factory=dict)

    def belongs_to(self, grant: Grant) -> bool:
        """A new record, as after an operator has forgotten the event, counts its attempts anew."""
        recreated = grant.fence > self.fence and grant.attempt <= self.attempt
        return not recreated and self.digests == frozenset(grant.event.digests)


class UnsavedSteps:
    def __init__(self) -> None:
        self._lock = _threads.new_lock()
        self._entries: OrderedDict[tuple[str, str], _Entry] = OrderedDict()  # oldest first
        self._bytes = 0

    def begin(self, grant: Grant) -> None:
        """Drops what an earlier record or other content has left under the grant's event ID."""
        if self._entries:
            with self._lock:
                self._prune()
                if (entry := self._entries.get(_key(grant.event))) and not entry.belongs_to(grant):
                    self._drop(_key(grant.event))

    def find(self, grant: Grant, name: str) -> StepReport | None:
        entry = self._entries.get(_key(grant.event))
        return entry.steps.get(name) if entry and entry.belongs_to(grant) else None

    def put(self, grant: Grant, step: StepReport) -> None:
        """Does nothing if there is no room."""
        key, digests = _key(grant.event), frozenset(grant.event.digests)
        with self._lock:
            self._prune()
            if self._bytes + _size(step) > _BYTES_MAX:
                return
            if key in self._entries and not self._entries[key].belongs_to(grant):
                self._drop(key)
            entry = self._entries.setdefault(key, _Entry(digests))
            if grant.fence > entry.fence:
                entry.fence, entry.attempt = grant.fence, grant.attempt
            entry.at = time.monotonic()
            self._entries.move_to_end(key)
            if step.name not in entry.steps:
                entry.steps[step.name] = step
                self._bytes += _size(step)

    def remove(self, grant: Grant, name: str) -> None:
        """Follows a save. The result must not outlast its record."""
        if self._entries:
            with self._lock:
                if (entry := self._entries.get(_key(grant.event))) and (step := entry.steps.pop(name, None)):
                    self._bytes -= _size(step)
                    if not entry.steps:
                        self._drop(_key(grant.event))

    def forget(self, event: Event) -> None:
        if self._entries:
            with self._lock:
                self._drop(_key(event))

    def _prune(self) -> None:
        while self._entries:
            key, oldest = next(iter(self._entries.items()))
            if time.monotonic() - oldest.at <= _AGE_MAX:
                return
            self._drop(key)

    def _drop(self, key: tuple[str, str]) -> None:
        if entry := self._entries.pop(key, None):
            self._bytes -= sum(map(_size, entry.steps.values()))


def _key(event: Event) -> tuple[str, str]:
    return event.consumer, event.id


def _size(step: StepReport) -> int:
    return _STEP_OVERHEAD + len(step.result)
