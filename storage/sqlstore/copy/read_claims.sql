-- One page of records in the order of the primary key.
SELECT
  c.shard, c.key,
  c.state, c.version, c.takeover, c.attempt, c.attempt_id, c.fence, c.digests, c.event_time,
  c.claimed_at, c.granted_at, c.lease_until, c.hold_until, c.expires_at, c.ended_at,
  c.hold, c.attempts_max, c.redelivery_window, c.retention, c.hold_max, c.result_bytes_max, c.history, c.progress, c.step_state, c.steps, c.spilled,
  c.outcome, c.result_info, c.result
FROM claim_records AS c
WHERE (c.shard, c.key) > ($1::INT2, $2::BYTEA)
ORDER BY c.shard, c.key
LIMIT $3::INT8
