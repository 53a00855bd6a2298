-- Leases free slots that have waiting events, least recently used first, so that a busy
-- slot cannot starve another. $4 has a bit for each slot to skip.
-- EXISTS could be planned as a join that reads the whole backlog.
WITH free AS MATERIALIZED (
  SELECT l.slot
  FROM warifu_outbox_leases AS l
  WHERE (l.token = '' OR l.leased_until <= outbox_now())
    AND (($4::INT8 >> l.slot) & 1) = 0
    AND (SELECT o.seq FROM warifu_outbox AS o WHERE o.slot = l.slot AND o.state = 0 ORDER BY o.seq LIMIT 1) IS NOT NULL
  ORDER BY l.leased_until, l.slot
  LIMIT $3::INT8
  FOR UPDATE SKIP LOCKED
)
UPDATE warifu_outbox_leases AS l
SET token = $1::TEXT, leased_until = outbox_now() + $2::INT8
FROM free
WHERE l.slot = free.slot
RETURNING l.slot
