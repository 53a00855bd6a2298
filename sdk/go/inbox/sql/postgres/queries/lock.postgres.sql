-- A row lock writes WAL, so the commit waits until the synchronous standby has the
-- record. This lock mode conflicts only with deletion.
-- only: CockroachDB never shows a row before it is replicated.
SELECT 1 FROM warifu_inbox WHERE key_hash = $1::BYTEA FOR KEY SHARE
