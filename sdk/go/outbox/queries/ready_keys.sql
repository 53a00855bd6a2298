-- A skip scan: the keys of a slot after $5 whose first event is ready. Each key costs the
-- same, however many events it has.
WITH RECURSIVE walk (order_key) AS (
  SELECT $5::TEXT
  UNION ALL
  SELECT (
    SELECT o.order_key FROM warifu_outbox AS o
    WHERE o.slot = $1::INT2 AND o.order_key > walk.order_key AND o.state < 1 AND o.order_key >= ''
    ORDER BY o.order_key, o.seq
    LIMIT 1
  )
  FROM walk WHERE walk.order_key IS NOT NULL
)
SELECT walk.order_key FROM walk
WHERE walk.order_key <> $5::TEXT AND (
  SELECT outbox_ready(h) FROM warifu_outbox AS h
  WHERE h.order_key = walk.order_key AND h.state < 1
  ORDER BY h.state, h.seq
  LIMIT 1
)
LIMIT $4::INT8
