-- As sweep.sql; SQLite has no arrays, and plans the subquery as key lookups.
DELETE FROM warifu_outbox
WHERE id IN (
  SELECT o.id FROM warifu_outbox AS o
  WHERE o.state IN (1, 3) AND o.changed_at <= outbox_now() - $1
  ORDER BY o.changed_at
  LIMIT $2
)
