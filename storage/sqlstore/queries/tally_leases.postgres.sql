-- A tenant's live leases, and the leases that have expired under HOLD and are not yet
-- written as in doubt. Other expired leases are not read: there may be any number of
-- them. "state + 0" selects claims_in_progress_idx, and a plain "c.hold" would let
-- PostgreSQL choose claims_lease_idx.
SELECT l.consumer, count(CASE WHEN l.lease_until > $2::TIMESTAMPTZ THEN 1 END), count(CASE WHEN l.lease_until <= $2::TIMESTAMPTZ THEN 1 END), min(l.lease_until)
FROM (
  SELECT c.consumer, c.lease_until
  FROM claims AS c
  WHERE c.state + 0 = 1 AND c.tenant_id = $1::INT8 AND c.hold > false
  UNION ALL
  SELECT c.consumer, c.lease_until
  FROM claims AS c
  WHERE c.state + 0 = 1 AND c.tenant_id = $1::INT8 AND NOT c.hold AND c.lease_until > $2::TIMESTAMPTZ
) AS l
GROUP BY l.consumer
