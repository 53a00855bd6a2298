-- Deletes all out-of-line bodies in the range of purge_before.sql, regardless of their fences.
DELETE FROM claim_results AS r
WHERE r.shard = $1::INT2 AND r.tenant_id = $2::INT8
  AND (r.consumer, r.event_id) >= ($3::TEXT, $4::TEXT) AND r.consumer < $5::TEXT
