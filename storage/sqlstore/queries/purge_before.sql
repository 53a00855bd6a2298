-- Deletes a tenant's records in one shard, from a key up to the start of consumer $5. The rest of
-- a range is left to purge.sql, for the reason given in list.sql.
DELETE FROM claims AS c
WHERE c.shard = $1::INT2 AND c.tenant_id = $2::INT8
  AND (c.consumer, c.event_id) >= ($3::TEXT, $4::TEXT) AND c.consumer < $5::TEXT
