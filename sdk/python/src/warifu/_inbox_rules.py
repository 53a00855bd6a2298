"""The inbox's statements and decisions. They are coroutines, so that the blocking inbox and the async one share them."""

import hashlib
import json
import re
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from warifu import _result
from warifu._codec import Codec
from warifu._databases import Query, Savepoint
from warifu._errors import Reject, Retryable, WarifuError, handler_failure
from warifu._event import NAME, Event, same_content
from warifu._result import Result, Stored
from warifu._transactions import inbox_handler

_ROUNDS = 4  # a rejection needs a second round, and a sweep can delete the conflicting record
_SWEEP_GRACE = 3600  # covers clock skew, and transactions that read the clock at their start
_CLOCK_TOLERANCE = 60
_EVENT_TIME_SKEW = 300
_OMISSIONS = ("", "TOO_LARGE", "SHREDDED", "BATCH_BUDGET", "STORE_FULL", "UNREADABLE", "UNPROTECTED")

# Every parameter but the bytes is text, and so is every column, because drivers convert other types differently.
_INSERT = """INSERT INTO {table}
  (key_hash, tenant, consumer, event_id, digests, outcome, omitted, content_type, metadata, recorded_at, expires_at)
VALUES (%(key)s, %(tenant)s, %(consumer)s, %(id)s, %(digests)s, 0, 0, '', '', now(),
  greatest(now(), to_timestamp(CAST(%(earliest)s AS TEXT)::FLOAT8)) + CAST(%(retention)s AS TEXT)::INTERVAL)
ON CONFLICT (key_hash) DO NOTHING
RETURNING extract(epoch FROM recorded_at)::TEXT, EXISTS (SELECT FROM pg_cursors WHERE name = 'warifu_no_commit')::TEXT"""
# PostgreSQL evaluates a held cursor when its transaction commits. This one then fails, which turns every kind of commit into a
# rollback. Rolling back to the savepoint closes it.
_FORBID_COMMIT = """DECLARE warifu_no_commit CURSOR WITH HOLD FOR
SELECT current_setting('Warifu refused this commit, because an inbox handler has not finished')"""
_ALLOW_COMMIT = "CLOSE warifu_no_commit"
_COMPLETE = """UPDATE {table} SET outcome = CAST(%(outcome)s AS TEXT)::INT2, omitted = CAST(%(omitted)s AS TEXT)::INT2,
  content_type = %(type)s, metadata = %(metadata)s, body = %(body)s
WHERE key_hash = %(key)s AND outcome = 0 RETURNING 1"""
# The lock makes a duplicate's commit wait until a synchronous standby has the record.
_GET = """SELECT digests, outcome::TEXT, omitted::TEXT, content_type, metadata, coalesce(encode(body, 'hex'), '')
FROM {table} WHERE key_hash = %(key)s FOR KEY SHARE"""
_SWEEP = f"""DELETE FROM {{table}} WHERE key_hash IN (SELECT key_hash FROM {{table}} WHERE outcome > 0
  AND expires_at <= least(now(), to_timestamp(CAST(%(now)s AS TEXT)::FLOAT8)) - INTERVAL '{_SWEEP_GRACE} seconds'
  ORDER BY expires_at LIMIT CAST(%(limit)s AS TEXT)::INT8 FOR UPDATE SKIP LOCKED) RETURNING 1"""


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

    async def _apply[T](self, savepoint: Savepoint, event: Event, handler: Callable[[], Awaitable[T]], codec: Codec) -> Result[T]:
        key = _key(self.tenant, event)
        rejection: Reject | None = None
        for _ in range(_ROUNDS):
            try:
                async with savepoint() as query:
                    for recorded_at, inside_handler in await self._insert(query, key, event):
                        if event.time:
                            kept = self._retention + _SWEEP_GRACE
                            _check_age(event.time.timestamp(), float(str(recorded_at)), time.time(), kept)
                        outermost = inside_handler == "false"  # otherwise the outer event's cursor forbids commits
                        if outermost:
                            await query(_FORBID_COMMIT, {})
                        result: Result[T] = await _run(handler, rejection, codec)
                        await self._complete(query, key, result.stored)
                        if outermost:
                            await query(_ALLOW_COMMIT, {})
                        return result
                    for row in await query(_GET.format(table=self.table), {"key": key}):
                        return _result.replayed(_read(row, event), codec)
                    continue
            except Reject as raised:
                rejection = raised
            else:  # psycopg.Rollback ends a block silently
                raise WarifuError("RELEASED", "the handler rolled its transaction back")
        raise WarifuError("UNAVAILABLE", "the inbox record was deleted concurrently")

    async def _sweep(self, savepoint: Savepoint, limit: int) -> int:
        async with savepoint() as query:
            return len(await query(_SWEEP.format(table=self.table), {"now": str(time.time()), "limit": str(limit)}))

    async def _insert(self, query: Query, key: bytes, event: Event) -> Sequence[Sequence[object]]:
        """Waits for a concurrent transaction with the same event, and returns no row if that one commits."""
        values = {
            "tenant": self.tenant,
            "consumer": event.consumer,
            "id": event.id,
            "digests": json.dumps(_digests(event)),
            "earliest": str(time.time() - _CLOCK_TOLERANCE),
            "retention": f"{self._retention:f} seconds",
        }
        return await query(_INSERT.format(table=self.table), {"key": key, **values})

    async def _complete(self, query: Query, key: bytes, stored: Stored) -> None:
        omit = len(stored.body) > self.body_max
        values = {
            "outcome": "1" if stored.outcome == "SUCCEEDED" else "2",
            "omitted": "1" if omit else "0",
            "type": stored.content_type,
            "metadata": json.dumps(stored.metadata) if stored.metadata else "",
            "body": None if omit else stored.body,
        }
        if not await query(_COMPLETE.format(table=self.table), {"key": key, **values}):
            raise WarifuError("IN_DOUBT", "the handler ended the transaction, so a part of its effect may be committed")


def _key(tenant: str, event: Event) -> bytes:
    parts = [part.encode() for part in (tenant, event.consumer, event.id)]
    return hashlib.sha256(b"".join(len(part).to_bytes(4) + part for part in parts)).digest()


def _digests(event: Event) -> dict[str, str]:
    return {digest.scheme: digest.value.hex() for digest in event.digests}


async def _run[T](handler: Callable[[], Awaitable[T]], rejection: Reject | None, codec: Codec) -> Result[T]:
    if rejection:
        return _result.fresh("REJECTED", rejection.value, codec)
    try:
        with inbox_handler():
            return _result.fresh("SUCCEEDED", await handler(), codec)
    except (WarifuError, Retryable) as cause:
        raise handler_failure(cause, released=isinstance(cause, Retryable)) from cause


def _check_age(created: float, database_now: float, local_now: float, kept: float) -> None:
    """One wrong clock must neither dead-letter a valid event, nor rerun one whose record is deleted."""
    old = [created <= now - kept + _EVENT_TIME_SKEW for now in (database_now, local_now)]
    future = [created > now + _EVENT_TIME_SKEW for now in (database_now, local_now)]
    if abs(database_now - local_now) > _CLOCK_TOLERANCE and (old[0] != old[1] or future[0] > future[1]):
        raise WarifuError("UNAVAILABLE", "the clocks of the database and this process disagree about the event's time")
    if old[0]:
        raise WarifuError("TOO_OLD", "the event is too old to deduplicate")
    if future[0]:
        raise WarifuError("INVALID", "the event's time must be at most 5 minutes in the future")


def _read(row: Sequence[object], event: Event) -> Stored:
    digests, outcome, omitted, content_type, metadata, body = map(str, row)
    if not same_content(json.loads(digests), _digests(event)):
        raise WarifuError("MISMATCH", "the event ID was already used with different content")
    if outcome == "0":
        raise WarifuError("IN_DOUBT", "the record has no outcome; check the effect, and delete the row or set it to 1")
    ending: _result.Outcome = "SUCCEEDED" if outcome == "1" else "REJECTED"
    return Stored(ending, bytes.fromhex(body), content_type, json.loads(metadata or "{}"), _OMISSIONS[int(omitted)])
