-- Reads all leases and the time. Returns a row even if there are no leases.
SELECT c.at, l.name, l.owner, l.fence, l.lease_until, l.cursor
FROM (SELECT now() AS at) AS c LEFT JOIN registry_leases AS l ON true
ORDER BY l.name NULLS FIRST
LIMIT $1::INT8
