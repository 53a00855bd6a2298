-- The database's clock alone decides whether the lease is live.
SELECT version, statement, lease_owner, lease_fence, lease_until,
       lease_owner <> '' AND lease_until > now() AS held
FROM warifu_schema
WHERE id = 1;
