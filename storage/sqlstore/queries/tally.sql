-- Reads the states and sizes of a short key range in one shard. Sizes match codec.RecordBytes.
SELECT
  c.consumer, c.event_id, c.state, c.hold, c.attempt, c.attempts_max, c.claimed_at, c.lease_until, c.expires_at,
  $6::INT8 + octet_length(c.consumer) + octet_length(c.event_id) + octet_length(c.digests) + c.aside_bytes
    + coalesce(octet_length(c.content_type), 0) + coalesce(octet_length(c.metadata), 0)
    + coalesce(octet_length(c.result), 0)
FROM claims AS c
WHERE c.shard = $1::INT2 AND c.tenant_id = $2::INT8
  AND (c.consumer, c.event_id) > ($3::TEXT, $4::TEXT)
ORDER BY c.consumer, c.event_id
LIMIT $5::INT8
