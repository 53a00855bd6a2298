-- Reads a lease after an attempt to acquire it.
SELECT now(), l.name, l.owner, l.fence, l.lease_until, l.cursor
FROM registry_leases AS l
WHERE l.name = $1::TEXT
