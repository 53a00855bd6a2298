-- Finds the audit entry of a change that was already applied.
SELECT a.revision, a.at
FROM registry_audit AS a
WHERE a.change_id = $1::UUID AND a.n = 0
