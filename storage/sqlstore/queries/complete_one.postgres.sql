-- complete for a single claim, without the arrays and the join.
-- only: the gain was measured on PostgreSQL alone.
UPDATE claim_records AS c
SET
  version = nullif(c.version + 1, 2), state = 4, ended_at = t.dated, lease_tenant = NULL, ends_in_doubt = false,
  expires_at = greatest(c.expires_at, CASE WHEN t.dated > t.at THEN t.dated + c.retention END, greatest(t.dated, c.lease_until) + c.redelivery_window),
  outcome = $8::INT2, result_info = $9::BYTEA, result = $10::BYTEA, progress = NULL,
  claimed_at = nullif(c.claimed_at, CASE WHEN c.fence < 9007199254740992 THEN TIMESTAMPTZ '1970-01-01 00:00:00+00' + c.fence * INTERVAL '1 microsecond' END),
  hold_until = nullif(c.hold_until, c.claimed_at + c.hold_max), hold_max = nullif(c.hold_max, INTERVAL '24 hours'),
  retention = nullif(c.retention, 2 * c.redelivery_window), redelivery_window = nullif(c.redelivery_window, INTERVAL '24 hours')
FROM
  (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at,
          coalesce($1::TIMESTAMPTZ, CASE WHEN now() < $2::TIMESTAMPTZ - INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS dated) AS t
WHERE c.shard = $4::INT2 AND c.key = $5::BYTEA AND c.attempt_id = $6::UUID AND c.fence = $7::INT8 AND c.state IN (1, 2, 3)
RETURNING
  $3::INT2, now(),
  c.state, c.version, c.takeover, c.attempt, c.attempt_id, c.fence, c.digests, c.event_time,
  c.claimed_at, c.granted_at, c.lease_until, c.hold_until, c.expires_at, c.ended_at,
  c.hold, c.attempts_max, c.redelivery_window, c.retention, c.hold_max, c.result_bytes_max, c.history, c.progress, c.step_state, c.steps, c.spilled
