"""The inbox's statements. Each handles all the records of a batch."""

import hashlib
import json
import time
from collections.abc import Awaitable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from json.encoder import encode_basestring_ascii as _quoted

from warifu._databases import Query, Rows
from warifu._event import Event
from warifu._result import JSON_TYPE, Outcome, Stored

CLOCK_TOLERANCE = 60
_OMISSIONS = ("", "TOO_LARGE", "SHREDDED", "BATCH_BUDGET", "STORE_FULL", "UNREADABLE", "UNPROTECTED")
_NONE = Stored("SUCCEEDED", b"null", JSON_TYPE)  # the most common result, with which each record is inserted

type _Columns = Mapping[str, Sequence[str]]

# Every parameter and every column is text, because drivers convert other types differently, and lists slowly.
_INTO = """INSERT INTO {table}
  (key_hash, tenant, consumer, event_id, digests, recorded_at, expires_at, outcome, omitted, content_type, metadata, body)
SELECT decode(key, 'hex'), CAST(%(tenant)s AS TEXT), consumer, id, digests, now(),
  (SELECT greatest(now(), to_timestamp(CAST(%(earliest)s AS TEXT)::FLOAT8)) + CAST(%(retention)s AS TEXT)::INTERVAL)"""
# The order of the keys keeps overlapping batches from deadlocking.
_INSERT = f"""{_INTO}, 1, 0, '{JSON_TYPE}', '', 'null' FROM {{given}} ORDER BY 1
ON CONFLICT (key_hash) DO NOTHING RETURNING encode(key_hash, 'hex'), (SELECT extract(epoch FROM now())::TEXT)"""
# Each row exists. A join could keep a plan from when the table was small and scan all of it, but a conflict uses the index.
_UPDATE = f"""{_INTO}, outcome::INT2, omitted::INT2, type, metadata, CASE omitted WHEN '0' THEN decode(body, 'hex') END
FROM {{given}} ON CONFLICT (key_hash) DO UPDATE SET digests = excluded.digests, outcome = excluded.outcome,
  omitted = excluded.omitted, content_type = excluded.content_type, metadata = excluded.metadata, body = excluded.body
RETURNING 1"""
# LATERAL looks each key up by itself. The lock makes a duplicate's commit wait until a synchronous standby has the record.
_READ = """SELECT key, digests, outcome::TEXT, omitted::TEXT, content_type, metadata, coalesce(encode(body, 'hex'), '')
FROM {given}, LATERAL (SELECT * FROM {table} WHERE key_hash = decode(key, 'hex') FOR KEY SHARE) AS found"""
_DELETE = "DELETE FROM {table} WHERE key_hash = ANY (ARRAY(SELECT decode(key, 'hex') FROM {given})) RETURNING 1"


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
        rows = await self._write(query, _INSERT, _identities(events))
        return dict.fromkeys([row[0] for row in rows], float(rows[0][1])) if rows else {}

    async def read(self, query: Query, keys: Sequence[str]) -> dict[str, Record]:
        rows = await self._run(query, _READ, {"key": keys}) if keys else ()
        return {key: _record(*columns) for key, *columns in rows}

    async def update(self, query: Query, results: Mapping[str, tuple[Event, Stored]]) -> None:
        if not results:
            return
        events = {key: event for key, (event, _) in results.items()}
        kept = [self.as_stored(stored) for _, stored in results.values()]
        completions = {
            "outcome": ["1" if stored.outcome == "SUCCEEDED" else "2" for stored in kept],
            "omitted": ["1" if stored.omitted else "0" for stored in kept],
            "type": [stored.content_type for stored in kept],
            "metadata": [json.dumps(stored.metadata) if stored.metadata else "" for stored in kept],
            "body": [stored.body.hex() for stored in kept],
        }
        await self._write(query, _UPDATE, _identities(events) | completions)

    async def delete(self, query: Query, keys: Sequence[str]) -> None:
        if keys:
            await self._run(query, _DELETE, {"key": keys})

    def as_stored(self, stored: Stored) -> Stored:
        """Returns what a duplicate reads."""
        return replace(stored, body=b"", omitted="TOO_LARGE") if len(stored.body) > self.body_max else stored

    def is_as_inserted(self, stored: Stored) -> bool:
        return self.as_stored(stored) == _NONE

    def _write(self, query: Query, statement: str, columns: _Columns) -> Awaitable[Rows]:
        earliest, retention = str(time.time() - CLOCK_TOLERANCE), f"{self.retention:f} seconds"
        return self._run(query, statement, columns, tenant=self.tenant, earliest=earliest, retention=retention)

    def _run(self, query: Query, statement: str, columns: _Columns, **values: str) -> Awaitable[Rows]:
        one = len(columns["key"]) == 1
        values |= {name: texts[0] if one else _array(texts) for name, texts in columns.items()}
        return query(_sql(statement, self.table, tuple(columns), one), values)


@lru_cache(256)
def _sql(statement: str, table: str, columns: tuple[str, ...], one: bool) -> str:
    """Makes the columns the relation `given`. One row needs no arrays, whose planning would slow an unprepared statement."""
    parameters = [f"CAST(%({name})s AS TEXT)" for name in columns]
    rows = f"(SELECT {', '.join(parameters)})" if one else f"unnest({', '.join(f'{array}::TEXT[]' for array in parameters)})"
    return statement.format(table=table, given=f"{rows} AS given ({', '.join(columns)})")


def _identities(events: Mapping[str, Event]) -> dict[str, list[str]]:
    return {
        "key": list(events),
        "consumer": [event.consumer for event in events.values()],
        "id": [event.id for event in events.values()],
        "digests": [_digests_json(event) for event in events.values()],
    }


def digests_of(event: Event) -> dict[str, str]:
    return {digest.scheme: digest.value.hex() for digest in event.digests}


def _digests_json(event: Event) -> str:
    """Equals `json.dumps(digests_of(event))`, which costs more than the rest of an event's record."""
    return "{" + ", ".join([f'{_quoted(digest.scheme)}: "{digest.value.hex()}"' for digest in event.digests]) + "}"


def _sized(text: str) -> bytes:
    data = text.encode()
    return len(data).to_bytes(4) + data


def _array(texts: Sequence[str]) -> str:
    """Returns PostgreSQL's text form of an array. There is at least one text, and none has a NUL."""
    return '{"' + "\0".join(texts).replace("\\", "\\\\").replace('"', '\\"').replace("\0", '","') + '"}'


def _record(digests: str, outcome: str, omitted: str, content_type: str, metadata: str, body: str) -> Record:
    if outcome == "0":
        return Record(json.loads(digests), None)
    ending: Outcome = "SUCCEEDED" if outcome == "1" else "REJECTED"
    stored = Stored(ending, bytes.fromhex(body), content_type, json.loads(metadata) if metadata else {}, _OMISSIONS[int(omitted)])
    return Record(json.loads(digests), stored)
