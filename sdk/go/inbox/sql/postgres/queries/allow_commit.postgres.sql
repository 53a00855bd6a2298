-- Fails if the handler has ended the transaction.
-- only: it follows forbid_commit.postgres.sql.
CLOSE warifu_no_commit
