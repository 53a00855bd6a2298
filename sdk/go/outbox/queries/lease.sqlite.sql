-- As lease.sql; SQLite has one writer at a time and no locks on rows.
UPDATE warifu_outbox_leases
SET token = $1, leased_until = outbox_now() + $2
WHERE slot IN (
  SELECT l.slot
  FROM warifu_outbox_leases AS l
  WHERE (l.token = '' OR l.leased_until <= outbox_now())
    AND (($4::INT8 >> l.slot) & 1) = 0
    AND (SELECT o.seq FROM warifu_outbox AS o WHERE o.slot = l.slot AND o.state = 0 ORDER BY o.seq LIMIT 1) IS NOT NULL
  ORDER BY l.leased_until, l.slot
  LIMIT $3
)
RETURNING slot
