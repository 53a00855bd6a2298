-- The first $4 events of each key in $5. BETWEEN keeps the planner on the heads index even if
-- its statistics say that every key has one event.
SELECT o.id, o.order_key, o.seq, o.topic, o.body, o.content_type, o.headers, o.made_at, o.attempts, outbox_ready(o)
FROM unnest($5::TEXT[]) AS k (order_key), LATERAL (
  SELECT h.id, h.order_key, h.seq, h.topic, h.body, h.content_type, h.headers, h.made_at, h.attempts, h.due_at
  FROM warifu_outbox AS h
  WHERE h.slot = $1::INT2 AND h.order_key BETWEEN k.order_key AND k.order_key AND h.state < 1 AND h.order_key >= ''
    AND (h.order_key <> '' OR outbox_ready(h))
  ORDER BY h.order_key, h.seq
  LIMIT (SELECT $4::INT8)
) AS o
ORDER BY o.seq
