-- Reads the existing record. An expired record still applies until a sweep deletes it.
SELECT digests, outcome, omitted, content_type, metadata, body, recorded_at, false
FROM warifu_inbox WHERE key_hash = ?1
