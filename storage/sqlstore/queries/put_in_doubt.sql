-- Puts an expired lease in doubt, under HOLD or at the attempt cap. The guard uses CASE, because
-- with OR PostgreSQL scans the lease index instead of looking up the keys.
UPDATE claims AS c
SET
  version = c.version + 1, state = 3, ended_at = t.at,
  expires_at = greatest(c.expires_at, greatest(t.at, c.lease_until) + c.redelivery_window)
FROM
  (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at) AS t,
  unnest(
    $3::INT2[], $4::INT2[], $5::INT8[], $6::TEXT[], $7::TEXT[],
    $8::INT8[], $9::INT8[]
  ) AS i (
    n, shard, tenant_id, consumer, event_id,
    fence, version
  )
WHERE c.shard = i.shard AND c.tenant_id = i.tenant_id AND c.consumer = i.consumer AND c.event_id = i.event_id
  AND c.fence = i.fence AND c.version = i.version AND c.state = 1 AND c.lease_until <= t.at
  AND CASE WHEN c.hold THEN true ELSE c.attempts_max > 0 AND c.attempt >= c.attempts_max END
RETURNING i.n
