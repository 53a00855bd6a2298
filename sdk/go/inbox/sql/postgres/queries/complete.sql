-- Stores the outcome in the record that this transaction inserted with the outcome $7. It matches no row if
-- that record was rolled back, swept, or completed by another transaction.
UPDATE warifu_inbox SET
  outcome = $2::INT2, omitted = $3::INT2, content_type = $4::TEXT, metadata = $5::TEXT, body = $6::BYTEA
WHERE key_hash = $1::BYTEA AND outcome = $7::INT2
