-- Repeats the scan's condition, because a key may have a new record by now.
DELETE FROM warifu_inbox
WHERE key_hash = ANY ($2::BYTEA[])
  AND expires_at <= now() - $1::INT8 * INTERVAL '1 microsecond' AND outcome > 0
