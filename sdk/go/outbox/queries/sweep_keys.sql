-- Deletes keys that have no events. It skips locked keys, so that a sweep
-- cannot deadlock with a business transaction.
WITH idle AS MATERIALIZED (
  SELECT k.order_key
  FROM warifu_outbox_keys AS k
  WHERE k.order_key = ANY ($2::TEXT[]) AND k.seq <= outbox_now() - $1::INT8
    AND NOT EXISTS (SELECT 1 FROM warifu_outbox AS o WHERE o.order_key = k.order_key)
  FOR UPDATE SKIP LOCKED
)
DELETE FROM warifu_outbox_keys
WHERE order_key = ANY ($2::TEXT[]) AND order_key IN (SELECT idle.order_key FROM idle)
