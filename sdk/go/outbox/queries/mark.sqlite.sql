-- As mark.sql; SQLite has one writer at a time and no locks on rows.
UPDATE warifu_outbox AS o
SET state = i.state, attempts = o.attempts + CASE WHEN i.uncounted THEN 0 ELSE 1 END, error = i.error, due_at = outbox_now() + i.delay, changed_at = outbox_now()
FROM (
  SELECT value ->> 'id' AS id, value ->> 'state' AS state, value ->> 'delay' AS delay, value ->> 'error' AS error,
    value ->> 'uncounted' AS uncounted
  FROM json_each($2)
) AS i
WHERE o.id = i.id AND o.state < 1
  AND o.slot IN (
    SELECT l.slot FROM warifu_outbox_leases AS l
    WHERE l.token = $1 AND l.leased_until > outbox_now()
  )
RETURNING id
