-- Sent and skipped events that are past their retention.
SELECT o.id FROM warifu_outbox AS o
WHERE o.state IN (1, 3) AND o.changed_at <= outbox_now() - $1::INT8
ORDER BY o.changed_at
LIMIT $2::INT8
