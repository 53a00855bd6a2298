-- As batch_keys.sql; SQLite has no lateral joins.
SELECT o.id, o.order_key, o.seq, o.topic, o.body, o.content_type, o.headers, o.made_at, o.attempts, outbox_ready(o)
FROM json_each($5) AS k CROSS JOIN warifu_outbox AS o
WHERE o.rowid IN (
  SELECT h.rowid FROM warifu_outbox AS h INDEXED BY warifu_outbox_heads
  WHERE h.slot = $1 AND h.order_key = k.value AND h.state < 1 AND h.order_key >= ''
    AND (h.order_key <> '' OR outbox_ready(h))
  ORDER BY h.seq
  LIMIT $4
)
ORDER BY o.seq
