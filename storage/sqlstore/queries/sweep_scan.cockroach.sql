-- Reads one shard's sweep candidates in expiry order. The cursor skips the index entries of
-- deleted rows. Leases need no check, because a record always expires after its lease. It reads
-- sweepLag in the past.
SELECT c.expires_at, c.tenant_id, c.consumer, c.event_id
FROM claims@{FORCE_INDEX=claims_expiry_idx,NO_FULL_SCAN} AS c
WHERE c.expiry_shard = $1::INT2 AND c.expires_at <= $2::TIMESTAMPTZ AND c.expires_at >= $3::TIMESTAMPTZ
  AND (c.expires_at, c.tenant_id, c.consumer, c.event_id) > ($3::TIMESTAMPTZ, $4::INT8, $5::TEXT, $6::TEXT)
  AND (c.state IN (2, 4, 5) OR (c.state = 1 AND NOT c.hold AND (c.attempts_max = 0 OR c.attempt < c.attempts_max)))
ORDER BY c.expires_at, c.tenant_id, c.consumer, c.event_id
LIMIT $7::INT8
