-- Deletes the side rows of completed events.
WITH RECURSIVE k (start) AS (SELECT 1 UNION ALL SELECT start + 32 FROM k WHERE start + 32 < length(?1))
DELETE FROM warifu_inbox WHERE key_hash IN (SELECT substr(?1, start, 32) FROM k)
