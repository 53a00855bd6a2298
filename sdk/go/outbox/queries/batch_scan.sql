-- As batch.sql, without the keys whose first event is not ready. It visits each of their
-- events, so it is only for tables that lack the heads index. $5 lists keys that are known
-- to be blocked, whose events need no lookup.
SELECT o.id, o.order_key, o.seq, o.topic, o.body, o.content_type, o.headers, o.made_at, o.attempts, outbox_ready(o)
FROM warifu_outbox AS o
WHERE o.slot = $1::INT2 AND o.state = 0 AND o.order_key <> ALL ($5::TEXT[])
  AND CASE WHEN o.order_key = '' THEN outbox_ready(o) ELSE (
    SELECT outbox_ready(h) FROM warifu_outbox AS h
    WHERE h.order_key = o.order_key AND h.state < 1
    ORDER BY h.state, h.seq
    LIMIT 1
  ) END
ORDER BY o.seq
LIMIT (SELECT $4::INT8)
