-- Reads the existing records. An expired record still applies until a sweep deletes it.
-- ?1 holds the keys, 32 bytes each.
WITH RECURSIVE k (start) AS (SELECT 1 UNION ALL SELECT start + 32 FROM k WHERE start + 32 < length(?1))
SELECT key_hash, digests, outcome, omitted, content_type, metadata, body, recorded_at, false
FROM warifu_inbox WHERE key_hash IN (SELECT substr(?1, start, 32) FROM k)
