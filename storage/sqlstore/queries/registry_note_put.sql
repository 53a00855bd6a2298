-- Creates or replaces a note.
-- indexes: registry_notes@registry_notes_pkey
INSERT INTO registry_notes AS n (name, doc, until_at)
SELECT $3::TEXT, $4::BYTEA, t.at + $5::INTERVAL
FROM (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at) AS t
ON CONFLICT (name) DO UPDATE SET doc = excluded.doc, until_at = excluded.until_at
