-- The first $4 records of a key range in one shard that may match a filter. Each shard has a
-- separate statement, because CockroachDB plans a join of limited ranges as a full scan
-- (cockroachdb/cockroach issue 165983). A small body is read for its checksum: see claimrow.Result.
SELECT
  c.key,
  c.state, c.version, c.takeover, c.attempt, c.attempt_id, c.fence, c.digests, c.event_time,
  c.claimed_at, c.granted_at, c.lease_until, c.hold_until, c.expires_at, c.ended_at,
  c.hold, c.attempts_max, c.redelivery_window, c.retention, c.hold_max, c.result_bytes_max, c.history, c.progress, c.step_state, c.steps, c.spilled,
  c.outcome, c.result_info, CASE WHEN octet_length(c.result) <= 1024 THEN c.result END
FROM claim_records AS c
WHERE c.shard = $1::INT2 AND c.key >= $2::BYTEA AND c.key <= $3::BYTEA
  AND coalesce(c.attempt, 1) >= $7::INT8 AND coalesce(c.claimed_at <= $8::TIMESTAMPTZ, c.fence <= $9::INT8)
  AND (c.expires_at > $10::TIMESTAMPTZ OR c.state IN (1, 3)) AND coalesce(c.outcome, 0) = ANY ($11::INT2[])
  AND CASE WHEN c.state = 1 AND c.hold AND c.lease_until <= $5::TIMESTAMPTZ THEN 3 ELSE c.state END = ANY ($6::INT2[])
ORDER BY c.key
LIMIT $4::INT8
