"""The inbox's decisions. They are coroutines, so that the blocking inbox and the async one share them."""

import re
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from functools import cached_property
from typing import cast

from warifu import _result
from warifu._batch import Entry, Item
from warifu._codec import Codec
from warifu._databases import Block, Query, Savepoint
from warifu._errors import Reject, Retryable, WarifuError
from warifu._event import NAME, Event, same_content
from warifu._inbox_guard import guard, is_unfinished
from warifu._inbox_plan import Plan
from warifu._inbox_records import CLOCK_TOLERANCE, Record, Records, digests_of
from warifu._inbox_runs import Runner, own_error
from warifu._result import Result
from warifu._transactions import inbox_handler

_ROUNDS = 3  # a sweep can delete a conflicting record before it is read
_SWEEP_GRACE = 3600  # covers clock skew, and transactions that read the clock at their start
_EVENT_TIME_SKEW = 300

_SWEEP = f"""DELETE FROM {{table}} WHERE key_hash IN (SELECT key_hash FROM {{table}} WHERE outcome > 0
  AND expires_at <= least(now(), to_timestamp(CAST(%(now)s AS TEXT)::FLOAT8)) - INTERVAL '{_SWEEP_GRACE} seconds'
  ORDER BY expires_at LIMIT CAST(%(limit)s AS TEXT)::INT8 FOR UPDATE SKIP LOCKED) RETURNING 1"""


class _RecordSwept(Exception):
    """Rolls a round back. Inserting only the missing record would take its lock out of order."""


@dataclass(frozen=True, kw_only=True)
class BaseInbox:
    redelivery_window: float  # for how many seconds an event can be redelivered, including redrives of dead letters
    retention: float | None = None  # the default is twice the window
    table: str = "warifu_inbox"
    tenant: str = ""
    body_max: int = 256 << 10  # duplicates of a larger result get NO_RESULT

    def __post_init__(self) -> None:
        if not 1 <= self.redelivery_window <= self._retention <= 800 * 86400:
            raise ValueError("redelivery_window must be at least 1 s, and retention between that and 800 days")
        if not re.fullmatch(r"([a-z_][a-z0-9_]*\.)?[a-z_][a-z0-9_]*", self.table):
            raise ValueError("table must consist of [a-z0-9_], with an optional schema")
        if self.tenant and not NAME.fullmatch(self.tenant):
            raise ValueError("tenant must be 1-128 characters of [A-Za-z0-9._/-]")

    @property
    def _retention(self) -> float:
        return 2 * self.redelivery_window if self.retention is None else self.retention

    @cached_property
    def _records(self) -> Records:
        return Records(self.table, self.tenant, self._retention, self.body_max)

    async def _apply[T](self, savepoint: Savepoint, event: Event, handler: Callable[[], Awaitable[T]], codec: Codec) -> Result[T]:
        """A batch of one. It has no other records to keep, so an exception rolls all of it back, and no run needs a savepoint."""
        rejection: Reject | None = None

        async def run(_: Block, plan: Plan[T]) -> None:
            while plan.next_run():
                plan.complete({0: await _run_alone(handler, rejection, codec)})
            if isinstance(entry := plan.entries[0], Exception):
                raise entry

        try:
            entries = await self._record(savepoint, [event], run, codec)
        except Reject as raised:
            rejection = raised
            entries = await self._record(savepoint, [event], run, codec)
        return cast(Result[T], entries[0])

    async def _apply_batch[T](
        self, savepoint: Savepoint, events: Sequence[Event], handler: Callable[[list[Item[T]]], Awaitable[object]], codec: Codec
    ) -> list[Entry[T]]:
        return await self._record(savepoint, events, Runner(savepoint, handler, codec).run_all, codec) if events else []

    async def _record[T](
        self, savepoint: Savepoint, events: Sequence[Event], run: Callable[[Block, Plan[T]], Awaitable[None]], codec: Codec
    ) -> list[Entry[T]]:
        """Inserts all records, lets `run` end the new events, and then corrects the records that need it."""
        keys = self._records.keys(events)
        inserted = dict(zip(reversed(keys), reversed(events), strict=True))  # the first copy of each event
        plan: Plan[T]
        for rounds_left in reversed(range(_ROUNDS)):
            with suppress(_RecordSwept):
                async with savepoint() as block:
                    new = await self._records.insert(block.query, inserted)
                    async with guard(block, self.table, new) if new else nullcontext():
                        old = await self._read(block, [key for key in inserted if key not in new])
                        if rounds_left and len(new) + len(old) < len(inserted):
                            raise _RecordSwept
                        plan, running = self._plan(events, keys, new, old, codec)
                        await run(block, plan)
                        await self._store(block.query, new, inserted, running, plan)
                    return plan.entries
                break  # psycopg.Rollback ends a block silently
        raise WarifuError("RELEASED", "the handler rolled its transaction back")

    async def _read(self, block: Block, keys: Sequence[str]) -> dict[str, Record]:
        found = await self._records.read(block.query, keys)
        return {key: Record(one.digests, None) if is_unfinished(block, self.table, key) else one for key, one in found.items()}

    def _plan[T](
        self, events: Sequence[Event], keys: Sequence[str], new: Mapping[str, float], old: Mapping[str, Record], codec: Codec
    ) -> tuple[Plan[T], dict[str, int]]:
        """Also returns the index of the copy that runs, for each new key that has a valid one."""
        ends: dict[int, Entry[T]] = {}
        running: dict[str, int] = {}
        originals: dict[int, int] = {}
        for index, (key, event) in enumerate(zip(keys, events, strict=True)):
            if key not in new:
                ends[index] = _replay(old.get(key), event, codec)
            elif key in running:
                originals[index] = running[key]
            else:
                try:
                    if event.time:
                        _check_age(event.time.timestamp(), new[key], time.time(), self._retention + _SWEEP_GRACE)
                    running[key] = index
                except WarifuError as error:
                    ends[index] = error

        def replay(copy: int, original: int, result: Result[T]) -> Entry[T]:
            return _replay(Record(digests_of(events[original]), self._records.as_stored(result.stored)), events[copy], codec)

        return Plan(events, ends, originals, replay), running

    async def _store[T](
        self, query: Query, new: Iterable[str], inserted: Mapping[str, Event], running: Mapping[str, int], plan: Plan[T]
    ) -> None:
        entries, unused, changed = plan.entries, [], {}
        as_inserted: Result[T] | None = None  # a run's completions with None share one result
        for key in new:
            index = running.get(key)
            if index is None or not isinstance(entry := entries[index], Result):
                unused.append(key)
            elif plan.events[index] is inserted[key] and (entry is as_inserted or self._records.is_as_inserted(entry.stored)):
                as_inserted = entry
            else:
                changed[key] = plan.events[index], entry.stored
        await self._records.delete(query, unused)
        await self._records.update(query, changed)

    async def _sweep(self, savepoint: Savepoint, limit: int) -> int:
        async with savepoint() as block:
            return len(await block.query(_SWEEP.format(table=self.table), {"now": str(time.time()), "limit": str(limit)}))


async def _run_alone[T](handler: Callable[[], Awaitable[T]], rejection: Reject | None, codec: Codec) -> Result[T]:
    if rejection:
        return _result.fresh("REJECTED", rejection.value, codec)
    try:
        with inbox_handler():
            return _result.fresh("SUCCEEDED", await handler(), codec)
    except (WarifuError, Retryable) as cause:
        raise own_error(cause) from cause


def _check_age(created: float, database_now: float, local_now: float, kept: float) -> None:
    """One wrong clock must neither dead-letter a valid event, nor rerun one whose record is deleted."""
    old = [created <= now - kept + _EVENT_TIME_SKEW for now in (database_now, local_now)]
    future = [created > now + _EVENT_TIME_SKEW for now in (database_now, local_now)]
    if abs(database_now - local_now) > CLOCK_TOLERANCE and (old[0] != old[1] or future[0] > future[1]):
        raise WarifuError("UNAVAILABLE", "the clocks of the database and this process disagree about the event's time")
    if old[0]:
        raise WarifuError("TOO_OLD", "the event is too old to deduplicate")
    if future[0]:
        raise WarifuError("INVALID", "the event's time must be at most 5 minutes in the future")


def _replay[T](record: Record | None, event: Event, codec: Codec) -> Entry[T]:
    if record is None:
        return WarifuError("UNAVAILABLE", "the inbox record was deleted concurrently")
    if not same_content(record.digests, digests_of(event)):
        return WarifuError("MISMATCH", "the event ID was already used with different content")
    if record.stored is None:
        return WarifuError("IN_DOUBT", "the record has no outcome; check the effect, and delete the row or set it to 1")
    return _result.replayed(record.stored, codec)
