-- Deletes a range of one consumer's records in one shard.
DELETE FROM claims AS c
WHERE c.shard = $1::INT2 AND c.tenant_id = $2::INT8
  AND c.consumer = $3::TEXT AND c.event_id >= $4::TEXT AND c.event_id <= $5::TEXT
