-- Writes a batch's rows, if this transaction locked the guard row (see activity_lock.sql).
INSERT INTO activity (tenant_id, name, doc)
SELECT $1::INT8, i.name, i.doc
FROM unnest($3::BYTEA[], $4::BYTEA[]) AS i (name, doc)
WHERE EXISTS (SELECT 1 FROM activity AS g WHERE g.tenant_id = $1::INT8 AND g.name = $2::BYTEA AND g.doc = ''::BYTEA)
ON CONFLICT (tenant_id, name) DO UPDATE SET doc = excluded.doc
