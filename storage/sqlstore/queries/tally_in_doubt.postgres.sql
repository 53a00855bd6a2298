-- One page of a tenant's records in doubt, counted by consumer. The last event ID of the
-- last consumer is where the next page begins. "state + 0" selects claims_unfinished_idx.
SELECT l.consumer, max(l.event_id), count(*), min(l.lease_until)
FROM (
  SELECT c.consumer, c.event_id, c.lease_until
  FROM claims AS c
  WHERE c.state + 0 IN (2, 3, 5) AND c.tenant_id = $1::INT8 AND c.state = 3
    AND (c.consumer, c.event_id) > ($2::TEXT, $3::TEXT)
  ORDER BY c.consumer, c.event_id
  LIMIT $4::INT8
) AS l
GROUP BY l.consumer
ORDER BY l.consumer
