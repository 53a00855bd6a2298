-- Deletes the oldest expired records. SQLite has one writer, so no recheck is needed.
DELETE FROM warifu_inbox
WHERE key_hash IN (
    SELECT i.key_hash FROM warifu_inbox AS i
    WHERE i.expires_at <= CAST((julianday('now') - 2440587.5) * 86400000 AS INTEGER) - ?1 / 1000 AND i.outcome > 0
    ORDER BY i.expires_at
    LIMIT ?2)
