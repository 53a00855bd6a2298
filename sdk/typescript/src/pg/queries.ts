/**
 * The inbox's queries, which mirror sdk/go/inbox/sql. Every column is returned as text, because the decoding of other
 * types depends on driver and session settings. Times are in whole Unix milliseconds, the precision of a `Date`.
 */

/**
 * Claims the event. It waits for a concurrent transaction with the same key, and returns no row if that one commits.
 * Retention starts no earlier than $7, the application's time minus one minute, in case the database's clock is behind.
 */
export const insert = `\
INSERT INTO warifu_inbox (
  key_hash, tenant, consumer, event_id, digests,
  outcome, omitted, content_type, metadata, recorded_at, expires_at)
VALUES (
  $1::BYTEA, $2::TEXT, $3::TEXT, $4::TEXT, $5::TEXT,
  0, 0, '', '', now(), greatest(now(), $7::TIMESTAMPTZ) + $6::INT8 * INTERVAL '1 microsecond')
ON CONFLICT (key_hash) DO NOTHING
RETURNING floor(extract(epoch FROM recorded_at) * 1000)::INT8::TEXT AS recorded_ms,
  (coalesce(current_setting('synchronous_standby_names', true), '') <> '')::TEXT AS synchronous`;

/** Reads the existing record. An expired record still applies until a sweep deletes it. */
export const get = `\
SELECT digests, outcome::TEXT AS outcome, omitted::TEXT AS omitted, content_type, metadata, encode(body, 'hex') AS body,
  floor(extract(epoch FROM recorded_at) * 1000)::INT8::TEXT AS recorded_ms,
  (coalesce(current_setting('synchronous_standby_names', true), '') <> '')::TEXT AS synchronous
FROM warifu_inbox WHERE key_hash = $1::BYTEA`;

/** Reads when the record's transaction began, which tells it apart from that of another delivery. */
export const recorded = `\
SELECT floor(extract(epoch FROM recorded_at) * 1000)::INT8::TEXT AS recorded_ms FROM warifu_inbox WHERE key_hash = $1::BYTEA`;

/**
 * Locks a duplicate's existing record, to make the commit wait until the synchronous standby has that record. Otherwise
 * the message could be acknowledged and the record then lost in a failover. A commit waits for the standby only if its
 * transaction wrote to the write-ahead log, which a row lock does. This lock mode conflicts only with deletion.
 */
export const lock = `\
SELECT 1 FROM warifu_inbox WHERE key_hash = $1::BYTEA FOR KEY SHARE`;

/** Stores the outcome. It matches no row if the record was rolled back, swept, or completed by another transaction. */
export const complete = `\
UPDATE warifu_inbox SET
  outcome = $2::INT2, omitted = $3::INT2, content_type = $4::TEXT, metadata = $5::TEXT, body = $6::BYTEA
WHERE key_hash = $1::BYTEA AND outcome = 0`;

/** Undoes `insert` for an event that is too old to deduplicate, and leaves the caller's transaction usable. */
export const forget = `\
DELETE FROM warifu_inbox WHERE key_hash = $1::BYTEA AND outcome = 0`;

/** Fails on purpose. That aborts the transaction, so a later COMMIT rolls back the record and the handler's writes. */
export const poison = `\
SELECT CAST('the handler of an event failed: roll this transaction back' AS INT8)`;

/**
 * Statements for the savepoint that is set after the record's insert and before the handler runs. Nested inbox calls
 * can reuse its name, which always refers to the innermost savepoint.
 */
export const savepoint = {
  set: "SAVEPOINT warifu_inbox_effect",
  undo: "ROLLBACK TO SAVEPOINT warifu_inbox_effect",
  /** Keeps savepoints from accumulating in a transaction with many events. */
  release: "RELEASE SAVEPOINT warifu_inbox_effect",
  /** Checks that a transaction is open: PostgreSQL rejects a savepoint outside of one. CockroachDB may only warn. */
  check: "SAVEPOINT warifu_check",
  checked: "RELEASE SAVEPOINT warifu_check",
  setApply: "SAVEPOINT warifu_apply",
  undoApply: "ROLLBACK TO SAVEPOINT warifu_apply",
  releaseApply: "RELEASE SAVEPOINT warifu_apply",
} as const;

/** Declares a cursor whose query runs, and fails, at COMMIT. A rollback to an earlier savepoint removes it. */
export function failAtCommit(): string {
  return `DECLARE "warifu_${crypto.randomUUID()}" CURSOR WITH HOLD FOR
SELECT reason::INT FROM unnest(ARRAY['warifu: cannot commit after inbox.apply has failed']) AS reason`;
}

export const clock = `\
SELECT floor(extract(epoch FROM now()) * 1000)::INT8::TEXT AS now_ms`;

/**
 * Selects the oldest expired records. Records without an outcome are kept for an operator. It is separate from the
 * DELETE, because CockroachDB does not constrain a scan by a subquery's result.
 */
export const sweepScan = `\
SELECT encode(i.key_hash, 'hex') AS key_hex FROM warifu_inbox AS i
WHERE i.expires_at <= now() - $1::INT8 * INTERVAL '1 microsecond' AND i.outcome > 0
ORDER BY i.expires_at
LIMIT $2::INT8`;

/** Deletes the keys that `sweepScan` found. It checks the expiry again, because a key may have a new record by now. */
export const sweep = `\
DELETE FROM warifu_inbox
WHERE key_hash = ANY ($2::BYTEA[])
  AND expires_at <= now() - $1::INT8 * INTERVAL '1 microsecond' AND outcome > 0`;

/**
 * Locks an event's side row, and returns it. `metadata` holds the crashes, and `content_type` the rest. The row has an outcome,
 * because the sweep deletes only rows that have one.
 */
export const sideLock = `\
INSERT INTO warifu_inbox AS i (
  key_hash, tenant, consumer, event_id, digests,
  outcome, omitted, content_type, metadata, recorded_at, expires_at)
VALUES (
  $1::BYTEA, $2::TEXT, $3::TEXT, $4::TEXT, '{}',
  2, 0, '', '0', now(), now() + $5::INT8 * INTERVAL '1 microsecond')
ON CONFLICT (key_hash) DO UPDATE SET expires_at = excluded.expires_at
RETURNING metadata, content_type`;

export const sidePut = `\
UPDATE warifu_inbox SET metadata = $2::TEXT, content_type = $3::TEXT WHERE key_hash = $1::BYTEA`;

export const sideDelete = `\
DELETE FROM warifu_inbox WHERE key_hash = $1::BYTEA`;
