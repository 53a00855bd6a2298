-- Counts a tenant's live leases, and those that have expired under HOLD and are not yet written as
-- in doubt. Other expired leases are not read: there may be any number of them. Each row starts
-- with a key that ends after its consumer.
-- A key that may be a bookkeeping record's stays whole, so that claim.IsBookkeeping can decide.
SELECT
  CASE WHEN position('warifu/'::BYTEA IN l.key) > 0 THEN l.key ELSE substring(l.key FROM 1 FOR position('\x00'::BYTEA IN l.key)) END,
  count(CASE WHEN l.lease_until > $2::TIMESTAMPTZ THEN 1 END), count(CASE WHEN l.lease_until <= $2::TIMESTAMPTZ THEN 1 END), min(l.lease_until)
FROM (
  SELECT c.key, c.lease_until
  FROM claim_records AS c
  WHERE c.lease_tenant = $1::INT8 AND c.hold
  UNION ALL
  SELECT c.key, c.lease_until
  FROM claim_records AS c
  WHERE c.lease_tenant = $1::INT8 AND NOT c.hold AND c.lease_until > $2::TIMESTAMPTZ
) AS l
GROUP BY 1
