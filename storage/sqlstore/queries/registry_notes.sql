-- Reads the live notes in a name range, and the time. Returns a row even if none match.
-- indexes: registry_notes@registry_notes_pkey
SELECT c.at, n.name, n.doc, n.until_at
FROM (SELECT now() AS at) AS c LEFT JOIN (
  SELECT o.name, o.doc, o.until_at
  FROM registry_notes AS o
  WHERE o.name >= $3::TEXT AND o.name < $4::TEXT
    AND o.until_at > greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END)
  ORDER BY o.name
  LIMIT $5::INT8
) AS n ON true
ORDER BY n.name NULLS FIRST
