-- Deletes activity rows, if this transaction locked the guard row (see activity_lock.sql).
DELETE FROM activity AS a
WHERE a.tenant_id = $1::INT8 AND a.name = ANY ($3::BYTEA[])
  AND EXISTS (SELECT 1 FROM activity AS g WHERE g.tenant_id = $1::INT8 AND g.name = $2::BYTEA AND g.doc = ''::BYTEA)
