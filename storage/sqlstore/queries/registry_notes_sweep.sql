-- Deletes a bounded number of expired notes.
DELETE FROM registry_notes AS n
WHERE n.name IN (
  SELECT o.name
  FROM registry_notes AS o
  WHERE o.until_at <= greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END)
  ORDER BY o.until_at
  LIMIT $3::INT8
) AND n.until_at <= greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END)
