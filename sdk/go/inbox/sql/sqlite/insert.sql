-- Claims the events. It takes the database's write lock, or fails with SQLITE_BUSY.
-- ?1 holds the keys, 32 bytes each, and ?4 a JSON array with the rest of each row.
INSERT INTO warifu_inbox (
  key_hash, tenant, consumer, event_id, digests,
  outcome, omitted, content_type, metadata, recorded_at, expires_at)
SELECT substr(?1, 32 * e.key + 1, 32), ?2,
  json_extract(e.value, '$[0]'), json_extract(e.value, '$[1]'), json_extract(e.value, '$[2]'),
  0, 0, '', '', n.now, n.now + ?3 / 1000
FROM json_each(?4) AS e, (SELECT CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER) AS now) AS n
WHERE true
ON CONFLICT (key_hash) DO NOTHING
RETURNING key_hash, outcome, recorded_at, false
