-- As on PostgreSQL, with times in milliseconds. ?1 holds the keys, 32 bytes each.
INSERT INTO warifu_inbox AS i (
  key_hash, tenant, consumer, event_id, digests,
  outcome, omitted, content_type, metadata, recorded_at, expires_at)
SELECT substr(?1, 32 * e.key + 1, 32), ?2, json_extract(e.value, '$[0]'), json_extract(e.value, '$[1]'), '{}',
  2, 0, '', '0', n.now, n.now + ?3 / 1000
FROM json_each(?4) AS e, (SELECT CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER) AS now) AS n
WHERE true
ON CONFLICT (key_hash) DO UPDATE SET expires_at = excluded.expires_at
RETURNING key_hash, CAST(metadata AS INTEGER), content_type
