-- Replaces the owner's steps if they are the expected ones, and appends their results. The record leaves
-- the doubt if its last open step was the only reason. Returns each record without the results.
UPDATE claim_records AS c
SET
  version = c.version + 1, steps = i.steps, result = coalesce(c.result || i.results, c.result, i.results),
  step_state = CASE WHEN i.step_state = 2 AND c.hold AND c.step_state IS DISTINCT FROM 2 THEN 3 ELSE nullif(i.step_state, 0) END,
  hold = i.step_state = 2 OR (c.hold AND c.step_state IS DISTINCT FROM 2),
  state = CASE WHEN c.state = 3 AND c.step_state = 2 AND i.step_state < 2 AND (coalesce(c.attempt, 1) >= c.attempts_max) IS NOT TRUE THEN 1 ELSE c.state END,
  ended_at = CASE WHEN c.state = 3 AND c.step_state = 2 AND i.step_state < 2 AND (coalesce(c.attempt, 1) >= c.attempts_max) IS NOT TRUE THEN NULL ELSE c.ended_at END,
  lease_tenant = CASE WHEN c.state = 3 AND c.step_state = 2 AND i.step_state < 2 AND (coalesce(c.attempt, 1) >= c.attempts_max) IS NOT TRUE THEN i.tenant_id ELSE c.lease_tenant END,
  lease_until = CASE WHEN c.state = 1 OR (c.state = 3 AND c.step_state = 2 AND i.step_state < 2 AND (coalesce(c.attempt, 1) >= c.attempts_max) IS NOT TRUE)
    THEN greatest(c.lease_until, t.at) ELSE c.lease_until END,
  ends_in_doubt = CASE
    WHEN c.state = 1 THEN i.step_state > 0 OR (c.hold AND c.step_state IS DISTINCT FROM 2) OR (coalesce(c.attempt, 1) >= c.attempts_max) IS TRUE
    WHEN c.state = 2 OR (c.state = 3 AND c.step_state = 2 AND i.step_state < 2 AND (coalesce(c.attempt, 1) >= c.attempts_max) IS NOT TRUE) THEN i.step_state > 0
    ELSE false END,
  expires_at = greatest(c.expires_at, CASE WHEN t.dated > t.at THEN t.dated + c.retention END, greatest(t.dated, c.lease_until) + c.redelivery_window)
FROM
  (SELECT greatest($1::TIMESTAMPTZ, CASE WHEN now() NOT BETWEEN $2::TIMESTAMPTZ - INTERVAL '1 hour' AND $2::TIMESTAMPTZ + INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS at,
          coalesce($1::TIMESTAMPTZ, CASE WHEN now() < $2::TIMESTAMPTZ - INTERVAL '1 hour' THEN $2::TIMESTAMPTZ ELSE now() END) AS dated) AS t,
  (SELECT unnest($3::INT2[]) AS n, unnest($4::INT2[]) AS shard, unnest($5::BYTEA[]) AS key, unnest($6::UUID[]) AS attempt_id,
          unnest($7::INT8[]) AS fence, unnest($8::INT8[]) AS tenant_id, unnest($9::BOOL[]) AS starts, unnest($10::BYTEA[]) AS base,
          unnest($11::INT2[]) AS step_state, unnest($12::BYTEA[]) AS steps, unnest($13::BYTEA[]) AS results) AS i
WHERE c.shard = i.shard AND c.key = i.key AND c.attempt_id = i.attempt_id AND c.fence = i.fence AND c.state IN (1, 2, 3)
  AND c.steps IS NOT DISTINCT FROM i.base AND (NOT i.starts OR (c.state = 1 AND c.lease_until > t.at))
RETURNING
  i.n, now(),
  c.state, c.version, c.takeover, c.attempt, c.attempt_id, c.fence, c.digests, c.event_time,
  c.claimed_at, c.granted_at, c.lease_until, c.hold_until, c.expires_at, c.ended_at,
  c.hold, c.attempts_max, c.redelivery_window, c.retention, c.hold_max, c.result_bytes_max, c.history, c.progress, c.step_state, c.steps, c.spilled
