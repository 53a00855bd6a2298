-- Reads the existing records. An expired record still applies until a sweep deletes it.
-- The subquery makes each key an index lookup, even in a plan from when the table was small.
SELECT r.key_hash, r.digests, r.outcome, r.omitted, r.content_type, r.metadata, r.body, r.recorded_at,
  coalesce(current_setting('synchronous_standby_names', true), '') <> ''
FROM unnest((SELECT $1::BYTEA[])) AS k (key_hash), LATERAL (
  SELECT i.key_hash, i.digests, i.outcome, i.omitted, i.content_type, i.metadata, i.body, i.recorded_at
  FROM warifu_inbox AS i WHERE i.key_hash = k.key_hash LIMIT 1) AS r
