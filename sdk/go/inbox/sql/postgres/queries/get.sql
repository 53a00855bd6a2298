-- The record that was there first. Expired ones count until the sweep has them.
SELECT digests, outcome, omitted, content_type, metadata, body, recorded_at,
  coalesce(current_setting('synchronous_standby_names', true), '') <> ''
FROM warifu_inbox WHERE key_hash = $1::BYTEA
