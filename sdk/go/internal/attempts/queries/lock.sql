-- Locks the side rows in the order of their keys, and returns them. metadata holds the crashes, and content_type the rest.
-- A row has an outcome so that the sweep deletes it.
INSERT INTO warifu_inbox AS i (
  key_hash, tenant, consumer, event_id, digests,
  outcome, omitted, content_type, metadata, recorded_at, expires_at)
SELECT e.key_hash, $2::TEXT, e.consumer, e.event_id, '{}',
  2, 0, '', '0', now(), now() + $3::INT8 * INTERVAL '1 microsecond'
FROM unnest($1::BYTEA[], $4::TEXT[], $5::TEXT[]) AS e (key_hash, consumer, event_id)
ORDER BY e.key_hash
ON CONFLICT (key_hash) DO UPDATE SET expires_at = excluded.expires_at
RETURNING key_hash, metadata::INT8, content_type
