-- Reads the states and sizes of a short key range in one shard.
SELECT
  c.key, c.state, c.hold, c.attempt, c.attempts_max, c.fence, c.claimed_at, c.lease_until, c.expires_at,
  c.digests, c.result_info, octet_length(c.result)::INT8, c.progress, c.step_state, c.spilled
FROM claim_records AS c
WHERE c.shard = $1::INT2 AND c.key > $2::BYTEA AND c.key < $3::BYTEA
ORDER BY c.key
LIMIT $4::INT8
