/**
 * The inbox's queries, which read and write the same rows as sdk/go/inbox/sql. Every column is returned as text, because
 * the decoding of other types depends on driver and session settings. Times are in whole Unix milliseconds, the precision
 * of a `Date`. An array of text is cast from TEXT, because postgres.js would otherwise encode its literal again.
 */

/**
 * Claims the events, and returns one row with the keys that it has inserted. It waits for a concurrent transaction with one of
 * the keys, and skips that key if the transaction commits. The order of the keys keeps overlapping batches from deadlocking.
 * Retention starts no earlier than $7, the application's time minus one minute, in case the database's clock is behind.
 * $8 is the outcome to insert. Only PostgreSQL has `forbidCommit`, so other databases always get 0.
 * The lists that cannot contain their separator are not array literals, which take longer to write and to parse.
 */
export const insert = `\
WITH inserted AS (
  INSERT INTO warifu_inbox (
    key_hash, tenant, consumer, event_id, digests,
    outcome, omitted, content_type, metadata, recorded_at, expires_at)
  SELECT decode(e.key_hex, 'hex'), $2::TEXT, e.consumer, e.event_id, e.digests,
    (SELECT CASE WHEN version() LIKE 'PostgreSQL%' THEN $8::INT2 ELSE 0 END), 0, '', '', now(),
    (SELECT greatest(now(), $7::TIMESTAMPTZ) + $6::INT8 * INTERVAL '1 microsecond')
  FROM unnest(
    string_to_array($1::TEXT, ','), string_to_array($3::TEXT, ','), $4::TEXT::TEXT[], string_to_array($5::TEXT, chr(10))
  ) AS e (key_hex, consumer, event_id, digests)
  ORDER BY 1
  ON CONFLICT (key_hash) DO NOTHING
  RETURNING key_hash, outcome)
SELECT coalesce(string_agg(encode(key_hash, 'hex'), ','), '') AS inserted, coalesce(max(outcome), 0)::TEXT AS outcome,
  floor(extract(epoch FROM now()) * 1000)::INT8::TEXT AS recorded_ms,
  (coalesce(current_setting('synchronous_standby_names', true), '') <> '')::TEXT AS synchronous
FROM inserted`;

/** The records with the keys $1. The subquery makes each an index lookup, even in a plan from when the table was small. */
const records = `\
unnest($1::BYTEA[]) AS k (key_hash), LATERAL (SELECT * FROM warifu_inbox AS i WHERE i.key_hash = k.key_hash LIMIT 1) AS r`;

/** Reads the existing records. An expired record still applies until a sweep deletes it. */
export const get = `\
SELECT encode(r.key_hash, 'hex') AS key_hex, digests, outcome::TEXT AS outcome, omitted::TEXT AS omitted, content_type, metadata,
  encode(body, 'hex') AS body, floor(extract(epoch FROM recorded_at) * 1000)::INT8::TEXT AS recorded_ms
FROM ${records}`;

/** Counts the records whose transaction began at $2, which tells them apart from those of another delivery. */
export const recorded = `\
SELECT count(*)::TEXT AS records FROM ${records}
WHERE floor(extract(epoch FROM recorded_at) * 1000)::INT8 = $2::INT8`;

/**
 * Locks the existing records of duplicates, to make the commit wait until the synchronous standby has them. Otherwise
 * a message could be acknowledged and its record then lost in a failover. A commit waits for the standby only if its
 * transaction wrote to the write-ahead log, which a row lock does. This lock mode conflicts only with deletion.
 */
export const lock = `\
SELECT encode(key_hash, 'hex') AS key_hex FROM warifu_inbox WHERE key_hash = ANY ($1::BYTEA[]) FOR KEY SHARE`;

/**
 * Stores the outcomes in the records that were inserted with the outcome $7. It skips a record that was rolled back, swept, or
 * completed by another transaction. If $7 is 1, only the time tells this transaction's records from completed ones.
 */
export const complete = `\
UPDATE warifu_inbox AS i SET
  outcome = c.outcome, omitted = c.omitted, content_type = c.content_type, metadata = c.metadata, body = c.body
FROM unnest($1::BYTEA[], $2::INT2[], $3::INT2[], $4::TEXT::TEXT[], $5::TEXT::TEXT[], $6::BYTEA[])
  AS c (key_hash, outcome, omitted, content_type, metadata, body)
WHERE i.key_hash = c.key_hash AND i.outcome = $7::INT2 AND (i.outcome = 0 OR i.recorded_at = now())`;

/** `complete` for one record that was inserted without an outcome. Planning a join would slow every single event down. */
export const completeOne = `\
UPDATE warifu_inbox SET
  outcome = $2::INT2, omitted = $3::INT2, content_type = $4::TEXT, metadata = $5::TEXT, body = decode($6::TEXT, 'hex')
WHERE key_hash = decode($1::TEXT, 'hex') AND outcome = 0`;

/** Undoes `insert` for events whose time is unusable, and leaves the caller's transaction usable. */
export const forget = `\
DELETE FROM warifu_inbox WHERE key_hash = ANY ($1::BYTEA[])`;

/**
 * Protects records that were inserted as succeeded before their handler has run. PostgreSQL evaluates a held cursor when
 * its transaction commits. This one then fails, which turns every kind of commit into a rollback.
 */
export const forbidCommit = `\
DECLARE warifu_no_commit CURSOR WITH HOLD FOR
SELECT current_setting('Warifu refused this commit, because an inbox handler has not finished')`;

/** Fails if the transaction is aborted, or is no longer the one that ran `forbidCommit`. */
export const allowCommit = "CLOSE warifu_no_commit";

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
 * Locks the side rows of distinct events in the order of their keys, and returns them. `metadata` holds the crashes, and
 * `content_type` the rest. A row has an outcome, because the sweep deletes only rows that have one.
 */
export const sideLock = `\
INSERT INTO warifu_inbox AS i (
  key_hash, tenant, consumer, event_id, digests,
  outcome, omitted, content_type, metadata, recorded_at, expires_at)
SELECT e.key_hash, $2::TEXT, e.consumer, e.event_id, '{}',
  2, 0, '', '0', now(), now() + $5::INT8 * INTERVAL '1 microsecond'
FROM unnest($1::BYTEA[], $3::TEXT::TEXT[], $4::TEXT::TEXT[]) AS e (key_hash, consumer, event_id)
ORDER BY e.key_hash
ON CONFLICT (key_hash) DO UPDATE SET expires_at = excluded.expires_at
RETURNING encode(key_hash, 'hex') AS key_hex, metadata, content_type`;

export const sidePut = `\
UPDATE warifu_inbox AS i SET metadata = e.crashes, content_type = e.state
FROM unnest($1::BYTEA[], $2::TEXT::TEXT[], $3::TEXT::TEXT[]) AS e (key_hash, crashes, state)
WHERE i.key_hash = e.key_hash`;

export const sideDelete = `\
DELETE FROM warifu_inbox WHERE key_hash = ANY ($1::BYTEA[])`;
