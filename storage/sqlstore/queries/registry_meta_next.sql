-- The first statement of a change that waits: from here to the commit nobody else
-- writes rows, so what is read afterwards stays true. Time is held, too, so that
-- the audit log is in one order by time and by revision. A repair of the clock
-- is the exception: a wrong time must not date all later changes.
UPDATE registry_meta AS m
SET revision = m.revision + 1, at = CASE WHEN $1::TIMESTAMPTZ IS NULL AND m.at > t.at + INTERVAL '1 hour' THEN t.at ELSE greatest(m.at, t.at) END
FROM (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at) AS t
WHERE m.id = 1
RETURNING m.revision, m.at
