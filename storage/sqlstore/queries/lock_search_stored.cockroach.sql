-- Returns the keys that have a committed row. At high priority it does not wait for their locks.
-- only: PostgreSQL needs one statement, sqlLocked.
SELECT i.n
FROM claims@{FORCE_INDEX=claims_pkey,NO_FULL_SCAN} AS c,
  unnest($1::INT2[], $2::INT2[], $3::INT8[], $4::TEXT[], $5::TEXT[]) AS i (n, shard, tenant_id, consumer, event_id)
WHERE c.shard = i.shard AND c.tenant_id = i.tenant_id AND c.consumer = i.consumer AND c.event_id = i.event_id
