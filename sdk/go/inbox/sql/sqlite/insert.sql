-- Claims the event. It takes the database's write lock, or fails with SQLITE_BUSY.
INSERT INTO warifu_inbox (
  key_hash, tenant, consumer, event_id, digests,
  outcome, omitted, content_type, metadata, recorded_at, expires_at)
SELECT ?1, ?2, ?3, ?4, ?5, 0, 0, '', '', n.now, n.now + ?6 / 1000
FROM (SELECT CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER) AS now) AS n
WHERE true
ON CONFLICT (key_hash) DO NOTHING
RETURNING recorded_at, false
