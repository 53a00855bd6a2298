-- A tenant's live leases, and the leases that have expired under HOLD and are not yet written as
-- in doubt. It skips the leaseGap in $3 to $5, and reads tallyLag in the past.
SELECT l.consumer, count(CASE WHEN l.lease_until > $2::TIMESTAMPTZ THEN 1 END), count(CASE WHEN l.lease_until <= $2::TIMESTAMPTZ THEN 1 END), min(l.lease_until)
FROM (
  SELECT c.consumer, c.lease_until
  FROM claims@{FORCE_INDEX=claims_leased_idx,NO_FULL_SCAN} AS c
  WHERE c.state = 1 AND c.tenant_id = $1::INT8 AND c.hold
    AND (c.lease_until < $3::TIMESTAMPTZ OR c.lease_until >= $4::TIMESTAMPTZ OR c.lease_until = ANY ($5::TIMESTAMPTZ[]))
  UNION ALL
  SELECT c.consumer, c.lease_until
  FROM claims@{FORCE_INDEX=claims_leased_idx,NO_FULL_SCAN} AS c
  WHERE c.state = 1 AND c.tenant_id = $1::INT8 AND NOT c.hold AND c.lease_until > $2::TIMESTAMPTZ
) AS l
GROUP BY l.consumer
