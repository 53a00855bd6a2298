-- Locks a batch's guard row if it has the expected value. The pipeline's later statements run
-- only if they see the empty value set here. activity_put replaces it before the commit.
UPDATE activity AS a SET doc = ''::BYTEA
WHERE a.tenant_id = $1::INT8 AND a.name = $2::BYTEA AND a.doc = $3::BYTEA
