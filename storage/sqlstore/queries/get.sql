-- Returns one row per key, even an absent one, because every result needs the database's time.
SELECT
  i.n, now(),
  c.state, c.version, c.takeover, c.attempt, c.attempt_id, c.fence, c.digests, c.event_time,
  c.claimed_at, c.granted_at, c.lease_until, c.hold_until, c.expires_at, c.ended_at,
  c.hold, c.attempts_max, c.redelivery_window, c.retention, c.hold_max, c.result_bytes_max, c.history, c.progress, c.step_state, c.steps, c.spilled,
  c.outcome, c.result_info, c.result
FROM
  (SELECT unnest($1::INT2[]) AS n, unnest($2::INT2[]) AS shard, unnest($3::BYTEA[]) AS key) AS i
  LEFT JOIN claim_records AS c ON c.shard = i.shard AND c.key = i.key
