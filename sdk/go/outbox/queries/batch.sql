-- The oldest waiting events of a slot. There is no cursor, so a late commit is not skipped.
-- The subquery hides the limit, or a planner that expects few rows would sort the whole slot.
SELECT o.id, o.order_key, o.seq, o.topic, o.body, o.content_type, o.headers, o.made_at, o.attempts, outbox_ready(o)
FROM warifu_outbox AS o
WHERE o.slot = $1::INT2 AND o.state = 0
ORDER BY o.seq
LIMIT (SELECT $4::INT8)
