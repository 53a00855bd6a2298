-- Starts a new generation on a forgotten or expired record, with a larger fence. Records in doubt
-- and live leases never expire.
UPDATE claim_records AS c
SET
  version = coalesce(c.version, 2) + 1, state = CASE WHEN i.outcome IS NULL THEN 1 ELSE 4 END, ended_at = CASE WHEN i.outcome IS NOT NULL THEN t.dated END,
  takeover = NULL, attempt = NULL, attempt_id = i.attempt_id, fence = greatest((extract(epoch FROM t.at) * 1000000)::INT8, c.fence + 1),
  lease_tenant = CASE WHEN i.outcome IS NULL THEN i.tenant_id END, ends_in_doubt = i.outcome IS NULL AND (i.hold OR coalesce(i.attempts_max = 1, false)),
  claimed_at = t.dated, granted_at = NULL, lease_until = t.dated + i.lease, hold_until = t.dated + greatest(i.hold_max, i.lease),
  expires_at = greatest(t.dated + i.retention, t.dated + i.lease + i.redelivery_window),
  hold = i.hold, attempts_max = i.attempts_max, redelivery_window = i.redelivery_window, retention = i.retention,
  hold_max = i.hold_max, result_bytes_max = i.result_bytes_max, digests = i.digests, event_time = i.event_time,
  outcome = i.outcome, result_info = i.result_info, result = i.result, history = i.history, progress = NULL, steps = NULL, step_state = NULL, spilled = NULL
FROM
  (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at,
          coalesce($1::TIMESTAMPTZ, CASE WHEN now() < $2::TIMESTAMPTZ - INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS dated) AS t,
  unnest($3::INT2[], $4::INT2[], $5::BYTEA[], $6::INT8[], $7::INT8[], $8::INT8[], $9::UUID[], $10::BYTEA[], $11::TIMESTAMPTZ[], $12::TIMESTAMPTZ[], $13::INTERVAL[], $14::BOOL[], $15::INT8[], $16::INTERVAL[], $17::INTERVAL[], $18::INTERVAL[], $19::INT8[], $20::INT2[], $21::BYTEA[], $22::BYTEA[], $23::BYTEA[])
    AS i (n, shard, key, fence, version, tenant_id, attempt_id, digests, event_time, insert_before, lease, hold, attempts_max, redelivery_window, retention, hold_max, result_bytes_max, outcome, result_info, result, history)
WHERE c.shard = i.shard AND c.key = i.key
  AND c.fence = i.fence AND coalesce(c.version, 2) = i.version AND (i.insert_before IS NULL OR t.at < i.insert_before)
  AND (c.state = 5 OR (c.expires_at <= t.at AND c.state <> 3 AND NOT c.ends_in_doubt AND (c.state <> 1 OR c.lease_until <= t.at)))
RETURNING i.n
