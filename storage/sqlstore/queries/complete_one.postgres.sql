-- complete for a single claim, without the arrays and the join.
-- only: the gain was measured on PostgreSQL alone.
UPDATE claims AS c
SET
  version = c.version + 1, state = 4, ended_at = t.dated,
  expires_at = greatest(c.expires_at, CASE WHEN t.dated > t.at THEN t.dated + c.retention END, greatest(t.dated, c.lease_until) + c.redelivery_window),
  outcome = $10::INT2, omitted = $11::INT2, content_type = $12::TEXT, metadata = $13::BYTEA,
  result_sum = $14::BYTEA, result = $15::BYTEA, aside_bytes = $16::INT8
FROM (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at,
             coalesce($1::TIMESTAMPTZ, CASE WHEN now() < $2::TIMESTAMPTZ - INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS dated) AS t
WHERE c.shard = $4::INT2 AND c.tenant_id = $5::INT8 AND c.consumer = $6::TEXT AND c.event_id = $7::TEXT
  AND c.attempt_id = $8::UUID AND c.fence = $9::INT8 AND c.state IN (1, 2, 3)
RETURNING
  $3::INT2, now(),
  c.version, c.state, c.takeover, c.attempt, c.attempt_id, c.fence, c.digests, c.event_time,
  c.claimed_at, c.granted_at, c.lease_until, c.hold_until, c.expires_at, c.ended_at,
  c.hold, c.attempts_max, c.redelivery_window, c.retention, c.hold_max, c.result_bytes_max, c.history
