-- Reads one shard's expired leases that should be put in doubt, after a cursor. It skips the
-- leaseGap in $7 to $9.
SELECT
  c.key,
  c.state, c.version, c.takeover, c.attempt, c.attempt_id, c.fence, c.digests, c.event_time,
  c.claimed_at, c.granted_at, c.lease_until, c.hold_until, c.expires_at, c.ended_at,
  c.hold, c.attempts_max, c.redelivery_window, c.retention, c.hold_max, c.result_bytes_max, c.history, c.progress, c.step_state, c.steps, c.spilled
FROM claim_records@{FORCE_INDEX=claim_records_monitored_idx,NO_FULL_SCAN} AS c
WHERE c.expiry_shard = $1::INT2 AND c.ends_in_doubt AND c.lease_until <= $2::TIMESTAMPTZ AND c.lease_until >= $3::TIMESTAMPTZ
  AND (c.lease_until, c.key) > ($4::TIMESTAMPTZ, $5::BYTEA)
  AND (c.lease_until < $7::TIMESTAMPTZ OR c.lease_until >= $8::TIMESTAMPTZ OR c.lease_until = ANY ($9::TIMESTAMPTZ[]))
ORDER BY c.lease_until, c.key
LIMIT $6::INT8
