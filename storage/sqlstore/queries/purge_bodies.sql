-- Deletes all out-of-line bodies in the range of purge.sql, regardless of their fences.
DELETE FROM claim_results AS r
WHERE r.shard = $1::INT2 AND r.tenant_id = $2::INT8
  AND r.consumer = $3::TEXT AND r.event_id >= $4::TEXT AND r.event_id <= $5::TEXT
