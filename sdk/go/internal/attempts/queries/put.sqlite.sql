-- Writes a locked side row.
UPDATE warifu_inbox SET metadata = ?2, content_type = ?3 WHERE key_hash = ?1
