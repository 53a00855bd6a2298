-- Writes locked side rows.
UPDATE warifu_inbox AS i SET metadata = e.crashes, content_type = e.state
FROM unnest($2::TEXT[], $3::TEXT[]) WITH ORDINALITY AS e (crashes, state, n)
WHERE i.key_hash = substring($1::BYTEA, (32 * e.n - 31)::INT4, 32)
