-- The record that was there first. Expired ones count until the sweep has them.
SELECT digests, outcome, omitted, content_type, metadata, body, recorded_at, false
FROM warifu_inbox WHERE key_hash = ?1
