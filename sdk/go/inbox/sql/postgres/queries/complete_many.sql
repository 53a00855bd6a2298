-- As complete.sql, for several records whose outcome is still $3. $2 holds the bodies.
UPDATE warifu_inbox AS i SET
  outcome = c.outcome, omitted = c.omitted, content_type = c.content_type, metadata = c.metadata,
  body = CASE WHEN c.size > 0 THEN substring($2::BYTEA, c.start, c.size) END
FROM unnest($4::INT2[], $5::INT2[], $6::TEXT[], $7::TEXT[], $8::INT4[], $9::INT4[])
  WITH ORDINALITY AS c (outcome, omitted, content_type, metadata, start, size, n)
WHERE i.key_hash = substring($1::BYTEA, (32 * c.n - 31)::INT4, 32) AND i.outcome = $3::INT2
