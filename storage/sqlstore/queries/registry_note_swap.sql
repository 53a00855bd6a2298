-- Compares and sets a live note's document. It also matches the new document, so that a retry
-- after a lost response succeeds.
UPDATE registry_notes AS n
SET doc = $5::BYTEA, until_at = greatest(n.until_at, t.at + $6::INTERVAL)
FROM (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at) AS t
WHERE n.name = $3::TEXT AND n.until_at > t.at AND (n.doc = $4::BYTEA OR n.doc = $5::BYTEA)
RETURNING n.name
