-- insert_fresh for a single claim. Setting up its CTEs and arrays would cost PostgreSQL
-- more than the row does. A key that is taken returns no row.
-- only: the gain was measured on PostgreSQL alone.
INSERT INTO claims (
  shard, tenant_id, consumer, event_id, version, state, takeover, attempt, attempt_id, fence, digests, event_time,
  claimed_at, granted_at, lease_until, hold_until, expires_at, expiry_shard, ended_at,
  hold, attempts_max, redelivery_window, retention, hold_max, result_bytes_max,
  outcome, omitted, content_type, metadata, result_sum, result, aside_bytes, history
)
SELECT
  $12::INT2, $3::INT8, $4::TEXT, $13::TEXT, 1, 1, 0, 1, $14::UUID, (extract(epoch FROM t.at) * 1000000)::INT8, $15::BYTEA, $16::TIMESTAMPTZ,
  t.dated, t.dated, t.dated + $5::INTERVAL, t.dated + greatest($8::INTERVAL, $5::INTERVAL),
  greatest(t.dated + $7::INTERVAL, t.dated + $5::INTERVAL + $6::INTERVAL), $12::INT2, NULL,
  $9::INT2 = 1, $10::INT8, $6::INTERVAL, $7::INTERVAL, $8::INTERVAL, $11::INT8,
  0, 0, '', NULL, NULL, NULL, 0, $18::BYTEA
FROM (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at,
             coalesce($1::TIMESTAMPTZ, CASE WHEN now() < $2::TIMESTAMPTZ - INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS dated,
             pg_advisory_xact_lock_shared($19::INT8) AS name_lock OFFSET 0) AS t
WHERE $17::TIMESTAMPTZ IS NULL OR t.at < $17::TIMESTAMPTZ
ON CONFLICT (shard, tenant_id, consumer, event_id) DO NOTHING
RETURNING 1::INT8, fence, now()
