-- The first parked event of a key.
SELECT o.id FROM warifu_outbox AS o WHERE o.order_key = $1::TEXT AND o.state = 2 ORDER BY o.seq LIMIT 1
