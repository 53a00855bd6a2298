-- One page of a tenant's records in doubt, counted by consumer. The last event ID of the last
-- consumer is where the next page begins. It reads tallyLag in the past.
SELECT l.consumer, max(l.event_id), count(*), min(l.lease_until)
FROM (
  SELECT c.consumer, c.event_id, c.lease_until
  FROM claims@{FORCE_INDEX=claims_by_state_idx,NO_FULL_SCAN} AS c
  WHERE c.tenant_id = $1::INT8 AND c.state = 3
    AND (c.consumer, c.event_id) > ($2::TEXT, $3::TEXT)
  ORDER BY c.consumer, c.event_id
  LIMIT $4::INT8
) AS l
GROUP BY l.consumer
ORDER BY l.consumer
