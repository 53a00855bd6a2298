"""The inbox's statements. Each handles all the records of a batch."""

import hashlib
import json
import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from warifu._databases import Query
from warifu._event import Event
from warifu._result import JSON_TYPE, Outcome, Stored

CLOCK_TOLERANCE = 60
_OMISSIONS = ("", "TOO_LARGE", "SHREDDED", "BATCH_BUDGET", "STORE_FULL", "UNREADABLE", "UNPROTECTED")
_NONE = Stored("SUCCEEDED", b"null", JSON_TYPE)  # the most common result, with which each record is inserted


def _array(name: str) -> str:
    """The subquery hides the array's length, or PostgreSQL would plan a prepared statement anew for each short one."""
    return f"(SELECT CAST(%({name})s AS TEXT)::TEXT[])"


# Every parameter and every column is text, because drivers convert other types differently, and lists slowly.
_INTO = """INSERT INTO {table}
  (key_hash, tenant, consumer, event_id, digests, recorded_at, expires_at, outcome, omitted, content_type, metadata, body)
SELECT decode(key, 'hex'), CAST(%(tenant)s AS TEXT), consumer, id, digests, now(),
  (SELECT greatest(now(), to_timestamp(CAST(%(earliest)s AS TEXT)::FLOAT8)) + CAST(%(retention)s AS TEXT)::INTERVAL)"""
_IDENTITY = "key", "consumer", "id", "digests"
_COMPLETION = "outcome", "omitted", "type", "metadata", "body"
# The order of the keys keeps overlapping batches from deadlocking.
_INSERT = f"""{_INTO}, 1, 0, '{JSON_TYPE}', '', 'null'
FROM unnest({", ".join(map(_array, _IDENTITY))}) AS given ({", ".join(_IDENTITY)}) ORDER BY 1
ON CONFLICT (key_hash) DO NOTHING RETURNING encode(key_hash, 'hex'), (SELECT extract(epoch FROM now())::TEXT)"""
# Each row exists. A join could keep a plan from when the table was small and scan all of it, but a conflict uses the index.
_UPDATE = f"""{_INTO}, outcome::INT2, omitted::INT2, type, metadata, CASE omitted WHEN '0' THEN decode(body, 'hex') END
FROM unnest({", ".join(map(_array, _IDENTITY + _COMPLETION))}) AS given ({", ".join(_IDENTITY + _COMPLETION)})
ON CONFLICT (key_hash) DO UPDATE SET digests = excluded.digests, outcome = excluded.outcome, omitted = excluded.omitted,
  content_type = excluded.content_type, metadata = excluded.metadata, body = excluded.body RETURNING 1"""
# LATERAL looks each key up by itself. The lock makes a duplicate's commit wait until a synchronous standby has the record.
_READ = f"""SELECT key, digests, outcome::TEXT, omitted::TEXT, content_type, metadata, coalesce(encode(body, 'hex'), '')
FROM unnest({_array("key")}) AS key,
  LATERAL (SELECT * FROM {{table}} WHERE key_hash = decode(key, 'hex') FOR KEY SHARE) AS found"""
_DELETE = f"""DELETE FROM {{table}}
WHERE key_hash = ANY (ARRAY(SELECT decode(key, 'hex') FROM unnest({_array("key")}) AS key)) RETURNING 1"""


@dataclass(frozen=True)
class Record:
    digests: Mapping[str, str]
    stored: Stored | None  # None if it has no outcome


@dataclass(frozen=True)
class Records:
    """A table, as one inbox uses it. A key is the hexadecimal `key_hash`."""

    table: str
    tenant: str
    retention: float
    body_max: int

    def keys(self, events: Sequence[Event]) -> list[str]:
        prefixes = {consumer: _sized(self.tenant) + _sized(consumer) for consumer in {event.consumer for event in events}}
        return [hashlib.sha256(prefixes[event.consumer] + _sized(event.id)).hexdigest() for event in events]

    async def insert(self, query: Query, events: Mapping[str, Event]) -> dict[str, float]:
        """Returns the keys that are new, with the database's time. It waits for concurrent transactions that have others."""
        return {key: float(now) for key, now in await query(_INSERT.format(table=self.table), self._values(events))}

    async def read(self, query: Query, keys: Sequence[str]) -> dict[str, Record]:
        rows = await query(_READ.format(table=self.table), {"key": _literal(keys)}) if keys else ()
        return {key: _record(*columns) for key, *columns in rows}

    async def update(self, query: Query, results: Mapping[str, tuple[Event, Stored]]) -> None:
        if not results:
            return
        events = {key: event for key, (event, _) in results.items()}
        kept = [self.as_stored(stored) for _, stored in results.values()]
        values = {
            "outcome": _literal("1" if stored.outcome == "SUCCEEDED" else "2" for stored in kept),
            "omitted": _literal("1" if stored.omitted else "0" for stored in kept),
            "type": _literal(stored.content_type for stored in kept),
            "metadata": _literal(json.dumps(stored.metadata) if stored.metadata else "" for stored in kept),
            "body": _literal(stored.body.hex() for stored in kept),
        }
        await query(_UPDATE.format(table=self.table), self._values(events) | values)

    async def delete(self, query: Query, keys: Sequence[str]) -> None:
        if keys:
            await query(_DELETE.format(table=self.table), {"key": _literal(keys)})

    def as_stored(self, stored: Stored) -> Stored:
        """Returns what a duplicate reads."""
        return replace(stored, body=b"", omitted="TOO_LARGE") if len(stored.body) > self.body_max else stored

    def is_as_inserted(self, stored: Stored) -> bool:
        return self.as_stored(stored) == _NONE

    def _values(self, events: Mapping[str, Event]) -> dict[str, str]:
        return {
            "key": _literal(events),
            "consumer": _literal([event.consumer for event in events.values()]),
            "id": _literal([event.id for event in events.values()]),
            "digests": _literal([json.dumps(digests_of(event)) for event in events.values()]),
            "tenant": self.tenant,
            "earliest": str(time.time() - CLOCK_TOLERANCE),
            "retention": f"{self.retention:f} seconds",
        }


def digests_of(event: Event) -> dict[str, str]:
    return {digest.scheme: digest.value.hex() for digest in event.digests}


def _sized(text: str) -> bytes:
    data = text.encode()
    return len(data).to_bytes(4) + data


def _literal(texts: Iterable[str]) -> str:
    """Returns PostgreSQL's text form of an array. There is at least one text, and none has a NUL."""
    return '{"' + "\0".join(texts).replace("\\", "\\\\").replace('"', '\\"').replace("\0", '","') + '"}'


def _record(digests: str, outcome: str, omitted: str, content_type: str, metadata: str, body: str) -> Record:
    if outcome == "0":
        return Record(json.loads(digests), None)
    ending: Outcome = "SUCCEEDED" if outcome == "1" else "REJECTED"
    stored = Stored(ending, bytes.fromhex(body), content_type, json.loads(metadata) if metadata else {}, _OMISSIONS[int(omitted)])
    return Record(json.loads(digests), stored)
