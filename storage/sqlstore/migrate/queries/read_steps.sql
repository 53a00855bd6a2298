-- Reads the applied steps, to compare their hashes with this binary's files.
SELECT version, statement, name, sha256
FROM warifu_schema_steps
ORDER BY version, statement;
