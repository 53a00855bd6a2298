-- Records publish results, but only for slots that this relay has leased. The row lock
-- prevents a takeover of the lease during the statement. With "state = 0", a planner
-- with stale statistics would scan the backlog instead of looking up the IDs.
UPDATE warifu_outbox AS o
SET state = i.state, attempts = o.attempts + CASE WHEN i.uncounted THEN 0 ELSE 1 END, error = i.error, due_at = outbox_now() + i.delay, changed_at = outbox_now()
FROM jsonb_to_recordset($2::TEXT::JSONB) AS i (id TEXT, state INT2, delay INT8, error TEXT, uncounted BOOL)
WHERE o.id = i.id AND o.state + 0 < 1
  AND o.slot IN (
    SELECT l.slot FROM warifu_outbox_leases AS l
    WHERE l.token = $1::TEXT AND l.leased_until > outbox_now()
    FOR UPDATE
  )
RETURNING o.id
