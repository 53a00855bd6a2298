-- Compares and sets an audit entry's document. It also matches the new document, so that a retry
-- after a lost response succeeds.
UPDATE registry_audit AS a
SET doc = $4::BYTEA
WHERE a.change_id = $1::UUID AND a.n = $2::INT2 AND (a.doc = $3::BYTEA OR a.doc = $4::BYTEA)
RETURNING a.n
