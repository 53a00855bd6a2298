-- Writes locked side rows.
UPDATE warifu_inbox AS i SET metadata = e.crashes, content_type = e.state
FROM unnest($1::BYTEA[], $2::TEXT[], $3::TEXT[]) AS e (key_hash, crashes, state)
WHERE i.key_hash = e.key_hash
