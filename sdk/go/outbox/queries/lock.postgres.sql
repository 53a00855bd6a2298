-- A row lock writes WAL, so the commit waits until the synchronous standby has the
-- events. This lock mode conflicts only with deletion.
-- only: CockroachDB never shows a row before it is replicated.
SELECT count(*) FROM (SELECT 1 FROM warifu_outbox WHERE id = ANY ($1::TEXT[]) FOR KEY SHARE) AS locked
