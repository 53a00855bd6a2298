-- Locks the side row, and returns it. metadata holds the crashes, and content_type the rest.
-- The row has an outcome so that the sweep deletes it.
INSERT INTO warifu_inbox AS i (
  key_hash, tenant, consumer, event_id, digests,
  outcome, omitted, content_type, metadata, recorded_at, expires_at)
VALUES (
  $1::BYTEA, $2::TEXT, $3::TEXT, $4::TEXT, '{}',
  2, 0, '', '0', now(), now() + $5::INT8 * INTERVAL '1 microsecond')
ON CONFLICT (key_hash) DO UPDATE SET expires_at = excluded.expires_at
RETURNING metadata::INT8, content_type
