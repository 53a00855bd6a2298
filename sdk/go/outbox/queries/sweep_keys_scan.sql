-- Idle keys without any event, except those that a writer holds.
SELECT k.order_key
FROM warifu_outbox_keys AS k
WHERE k.seq <= outbox_now() - $1::INT8
  AND NOT EXISTS (SELECT 1 FROM warifu_outbox AS o WHERE o.order_key = k.order_key)
ORDER BY k.seq
LIMIT $2::INT8
FOR UPDATE SKIP LOCKED
