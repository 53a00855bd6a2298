-- Extends a note, unless it has expired.
UPDATE registry_notes AS n
SET until_at = greatest(n.until_at, t.at + $4::INTERVAL)
FROM (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at) AS t
WHERE n.name = $3::TEXT AND n.until_at > t.at
RETURNING n.name, n.doc, n.until_at
