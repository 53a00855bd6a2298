-- Aborts the transaction if a server built its requests from an outdated cache: an active restore
-- mark is not among $1, or a consumer's row differs in being an alias. A mark is a running job
-- whose ID starts with registry.RestorePrefix. The setting does not exist, and its name explains
-- the error in the database's log.
-- indexes: registry_rows@registry_rows_pkey
SELECT current_setting('warifu.retrying_after_new_mark_or_alias')
WHERE EXISTS (
  SELECT 1 FROM registry_rows AS m
  WHERE m.kind = 5 AND m.name >= '726573746f726500' AND m.name < '726573746f726501'
    AND m.state = 2 AND m.tenant_id = 0 AND m.name <> ALL ($1::TEXT[])
) OR EXISTS (
  SELECT 1 FROM unnest($2::TEXT[], $3::BYTEA[], $4::BOOL[]) AS i (name, field, present)
  WHERE i.present <> EXISTS (SELECT 1 FROM registry_rows AS r WHERE r.kind = 2 AND r.name = i.name AND position(i.field IN r.doc) > 0)
)
