-- The number of waiting and of parked events, and the age of the oldest of each. The
-- states are queried separately, because each has a separate index.
SELECT 0 AS state, count(*), coalesce(outbox_now() - min(o.seq), 0) FROM warifu_outbox AS o WHERE o.state = 0
UNION ALL
SELECT 2 AS state, count(*), coalesce(outbox_now() - min(o.seq), 0) FROM warifu_outbox AS o WHERE o.state = 2
