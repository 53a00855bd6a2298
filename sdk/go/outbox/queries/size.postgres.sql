-- The size of the events table in bytes.
-- only: CockroachDB's planner does not use the size of a table's files.
SELECT pg_relation_size('warifu_outbox')
