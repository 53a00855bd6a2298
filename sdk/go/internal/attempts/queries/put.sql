-- Writes a locked side row.
UPDATE warifu_inbox SET metadata = $2::TEXT, content_type = $3::TEXT WHERE key_hash = $1::BYTEA
