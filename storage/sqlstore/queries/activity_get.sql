-- Reads activity rows by key. A subquery per key forces index lookups. With a join or ANY,
-- PostgreSQL may read all of the tenant's rows.
SELECT i.name, (SELECT a.doc FROM activity AS a WHERE a.tenant_id = $1::INT8 AND a.name = i.name)
FROM unnest($2::BYTEA[]) AS i (name)
