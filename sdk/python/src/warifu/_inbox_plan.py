"""Decides which events of an inbox's batch run next, and how each has ended. It does no I/O."""

from collections.abc import Callable, Mapping, Sequence
from typing import cast

from warifu import _batch
from warifu._batch import Entry
from warifu._event import Event
from warifu._result import Result


class Plan[T]:
    """The list is settled from its start, in parts. A part's events that have not ended take effect in one run."""

    def __init__(
        self,
        events: Sequence[Event],
        ends: dict[int, Entry[T]],
        originals: Mapping[int, int],
        replay: Callable[[int, int, Result[T]], Entry[T]],
    ) -> None:
        """`ends` has the events that need no run. `originals` maps each later copy of a new event to the copy that runs.

        `replay` takes the indexes of a copy and its original, and the original's result.
        """
        self.events, self._ends, self._originals, self._replay = events, ends, originals, replay
        self._entries: list[Entry[T] | None] = [None] * len(events)
        self._parts = [range(len(events))]  # the unsettled ones, from the last to the first
        self._blocked: set[str] = set()  # the order keys that a settled part has blocked
        self._rejected: dict[str, list[int]] = {}  # by order key, in order

    @property
    def entries(self) -> list[Entry[T]]:
        assert not self._parts, "some events have not ended"
        return cast(list[Entry[T]], self._entries)

    def next_run(self) -> list[int]:
        """Returns the events to run, or none once all have ended. `complete`, `exclude` or `split` follows a run."""
        while self._parts:
            run, blocked = self._review(self._parts[-1])
            if run:
                return run
            self._blocked |= blocked
            self._parts.pop()
        return []

    def complete(self, results: Mapping[int, Entry[T]]) -> None:
        """Follows a run whose writes are kept."""
        self._ends |= results

    def exclude(self, run: Sequence[int], failures: Mapping[int, Entry[T]]) -> None:
        """Follows a run that was rolled back because of these errors and rejections."""
        seen: set[str] = set()
        dropped = False
        for index in sorted(failures):
            key = self.events[index].order_key
            if key in seen:  # this report may depend on the writes of the key's first failure
                continue
            self._ends[index] = failures[index]
            if key:
                seen.add(key)
                dropped |= self._drop_rejections(key, after=index)
                if isinstance(failures[index], Result):
                    self._rejected[key].append(index)
        if dropped:  # otherwise a handler that always rejects its last item would run 2^n times
            self.split(run)

    def split(self, run: Sequence[int]) -> None:
        """Follows a run that has failed as a whole."""
        part, middle = self._parts.pop(), run[len(run) // 2]
        self._parts += range(middle, part.stop), range(part.start, middle)

    def _drop_rejections(self, key: str, *, after: int) -> bool:
        """A withdrawal may have been rejected only because of an earlier one, which has now had no effect."""
        rejected = self._rejected.setdefault(key, [])
        count = len(rejected)
        while rejected and rejected[-1] > after:
            del self._ends[rejected.pop()]
        return len(rejected) < count

    def _review(self, part: range) -> tuple[list[int], set[str]]:
        """Updates the part's entries. Returns its events that must run, and the order keys that it blocks."""
        run: list[int] = []
        blocked: set[str] = set()
        for index in part:
            key, original = self.events[index].order_key, self._originals.get(index)
            entry = self._ends.get(index) if original is None else self._entries[original]
            if original is not None and isinstance(entry, Exception):
                pass  # a copy shares its original's error
            elif key and (key in blocked or key in self._blocked):
                entry = _batch.blocked()
            elif original is not None and isinstance(entry, Result):
                entry = self._replay(index, original, entry)
            elif original is None and entry is None:
                run.append(index)
            self._entries[index] = entry
            if key and _batch.blocks(entry):
                blocked.add(key)
        return run, blocked
