-- As complete.sql, for several records whose outcome is still $3.
UPDATE warifu_inbox AS i SET
  outcome = c.outcome, omitted = c.omitted, content_type = c.content_type, metadata = c.metadata, body = nullif(c.body, ''::BYTEA)
FROM unnest($1::BYTEA[], $2::BYTEA[], $4::INT2[], $5::INT2[], $6::TEXT[], $7::TEXT[])
  AS c (key_hash, body, outcome, omitted, content_type, metadata)
WHERE i.key_hash = c.key_hash AND i.outcome = $3::INT2
