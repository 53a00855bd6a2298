-- A row lock writes WAL, so the commit waits until the synchronous standby has the
-- records. This lock mode conflicts only with deletion.
-- only: CockroachDB never shows a row before it is replicated.
SELECT r.key_hash FROM unnest((SELECT $1::BYTEA[])) AS k (key_hash), LATERAL (
  SELECT i.key_hash FROM warifu_inbox AS i WHERE i.key_hash = k.key_hash FOR KEY SHARE) AS r
