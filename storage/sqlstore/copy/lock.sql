-- Locks or unlocks the store. The lock is a negative version, which no release serves or migrates.
UPDATE warifu_schema AS s
SET version = CASE WHEN $1::BOOL THEN least(s.version, -s.version) ELSE greatest(s.version, -s.version) END
WHERE s.id = 1
