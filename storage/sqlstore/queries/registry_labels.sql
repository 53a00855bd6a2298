-- Returns the tenants that have these names, and the largest tenant ID ever used, including
-- tombstones.
SELECT r.label, r.name, true
FROM registry_rows AS r
WHERE r.kind = 1 AND r.label = ANY ($1::TEXT[])
UNION ALL
SELECT '', coalesce(max(r.name), ''), false
FROM registry_rows AS r
WHERE r.kind = 1
