-- Stores the outcome in the record that this transaction inserted. It matches no row if
-- that record was rolled back, swept, or completed by another transaction.
UPDATE warifu_inbox SET
  outcome = ?2, omitted = ?3, content_type = ?4, metadata = ?5, body = ?6
WHERE key_hash = ?1 AND outcome = ?7
