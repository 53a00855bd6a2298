/**
 * Claims the event. It waits for a concurrent transaction with the same key, and returns no row if that one commits. $7
 * is the application's time, so that a database clock that is behind cannot shorten the retention.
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
