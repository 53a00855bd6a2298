/** Stores the outcome. It matches no row if the record was rolled back, swept, or completed by another transaction. */
export const complete = `\
UPDATE warifu_inbox SET
  outcome = $2::INT2, omitted = $3::INT2, content_type = $4::TEXT, metadata = $5::TEXT, body = $6::BYTEA
WHERE key_hash = $1::BYTEA AND outcome = 0`;
