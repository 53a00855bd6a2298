-- Claims the events, and returns the keys that it has inserted in one row. It waits for a concurrent
-- transaction with one of the keys, and leaves that key out if the transaction commits.
-- The keys are inserted in order, so that overlapping batches do not deadlock.
-- $4 is the application's time, so that a database clock that is behind cannot shorten the retention.
-- With $5, PostgreSQL records the events as succeeded at once. See forbid_commit.postgres.sql.
WITH inserted AS (
  INSERT INTO warifu_inbox (
    key_hash, tenant, consumer, event_id, digests,
    outcome, omitted, content_type, metadata, recorded_at, expires_at)
  SELECT e.key_hash, $2::TEXT, e.consumer, e.event_id, e.digests,
    (SELECT CASE WHEN $5::BOOL AND version() LIKE 'PostgreSQL%' THEN 1 ELSE 0 END), 0, '', '', now(),
    (SELECT greatest(now(), $4::TIMESTAMPTZ) + $3::INT8 * INTERVAL '1 microsecond')
  FROM unnest($1::BYTEA[], $6::TEXT[], $7::TEXT[], $8::TEXT[]) AS e (key_hash, consumer, event_id, digests)
  ORDER BY e.key_hash
  ON CONFLICT (key_hash) DO NOTHING
  RETURNING key_hash, outcome)
SELECT string_agg(key_hash, ''::BYTEA), max(outcome), now(), coalesce(current_setting('synchronous_standby_names', true), '') <> ''
FROM inserted HAVING count(*) > 0
