-- Deletes activity rows, if this transaction locked the guard row (see activity_lock.sql).
-- The lookup is that of activity_get.sql. The lock keeps the rows' physical addresses stable.
DELETE FROM activity AS a
WHERE a.ctid = ANY (ARRAY(
    SELECT (SELECT o.ctid FROM activity AS o WHERE o.tenant_id = $1::INT8 AND o.name = i.name)
    FROM unnest($3::BYTEA[]) AS i (name)
  ))
  AND EXISTS (SELECT 1 FROM activity AS g WHERE g.tenant_id = $1::INT8 AND g.name = $2::BYTEA AND g.doc = ''::BYTEA)
