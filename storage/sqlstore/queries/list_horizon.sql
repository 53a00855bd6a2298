-- Returns the key that is $6 places after ($3, $4) in one shard, or no row if consumer $5 ends first.
SELECT c.consumer, c.event_id
FROM claims AS c
WHERE c.shard = $1::INT2 AND c.tenant_id = $2::INT8
  AND (c.consumer, c.event_id) >= ($3::TEXT, $4::TEXT) AND c.consumer <= $5::TEXT
ORDER BY c.consumer, c.event_id
LIMIT 1 OFFSET $6::INT8
