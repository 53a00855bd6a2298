-- Returns one shard's earliest expiry that is still within the grace period.
SELECT min(c.expires_at)
FROM claims@{FORCE_INDEX=claims_expiry_idx,NO_FULL_SCAN} AS c
WHERE c.expiry_shard = $1::INT2 AND c.expires_at > $2::TIMESTAMPTZ AND c.expires_at <= $3::TIMESTAMPTZ
  AND (c.state IN (2, 4, 5) OR (c.state = 1 AND NOT c.hold AND (c.attempts_max = 0 OR c.attempt < c.attempts_max) AND c.lease_until <= $3::TIMESTAMPTZ))
