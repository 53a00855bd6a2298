-- Completes claims whose fence is current, even if they are in doubt or released, which avoids a
-- rerun. It clears the columns that have their usual values: see the table's definition. Returns
-- each record without the completion, which the caller has. PostgreSQL multiplies intervals in
-- floating point, so a fence converts exactly only below 2^53.
UPDATE claim_records AS c
SET
  version = nullif(c.version + 1, 2), state = 4, ended_at = t.dated, lease_tenant = NULL, ends_in_doubt = false,
  expires_at = greatest(c.expires_at, CASE WHEN t.dated > t.at THEN t.dated + c.retention END, greatest(t.dated, c.lease_until) + c.redelivery_window),
  outcome = i.outcome, result_info = i.result_info, result = i.result, progress = NULL,
  claimed_at = nullif(c.claimed_at, CASE WHEN c.fence < 9007199254740992 THEN TIMESTAMPTZ '1970-01-01 00:00:00+00' + c.fence * INTERVAL '1 microsecond' END),
  hold_until = nullif(c.hold_until, c.claimed_at + c.hold_max), hold_max = nullif(c.hold_max, INTERVAL '24 hours'),
  retention = nullif(c.retention, 2 * c.redelivery_window), redelivery_window = nullif(c.redelivery_window, INTERVAL '24 hours')
FROM
  (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at,
          coalesce($1::TIMESTAMPTZ, CASE WHEN now() < $2::TIMESTAMPTZ - INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS dated) AS t,
  (SELECT unnest($3::INT2[]) AS n, unnest($4::INT2[]) AS shard, unnest($5::BYTEA[]) AS key, unnest($6::UUID[]) AS attempt_id,
          unnest($7::INT8[]) AS fence, unnest($8::INT2[]) AS outcome, unnest($9::BYTEA[]) AS result_info, unnest($10::BYTEA[]) AS result) AS i
WHERE c.shard = i.shard AND c.key = i.key AND c.attempt_id = i.attempt_id AND c.fence = i.fence AND c.state IN (1, 2, 3)
RETURNING
  i.n, now(),
  c.state, c.version, c.takeover, c.attempt, c.attempt_id, c.fence, c.digests, c.event_time,
  c.claimed_at, c.granted_at, c.lease_until, c.hold_until, c.expires_at, c.ended_at,
  c.hold, c.attempts_max, c.redelivery_window, c.retention, c.hold_max, c.result_bytes_max, c.history, c.progress, c.step_state, c.steps, c.spilled
