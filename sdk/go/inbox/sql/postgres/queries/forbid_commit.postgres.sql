-- PostgreSQL evaluates a held cursor when its transaction commits. This one then fails, which turns the
-- commit into a rollback. While it is open, records can show success before their handler has run.
-- only: CockroachDB inserts the records without an outcome, and updates them afterwards.
DECLARE warifu_no_commit CURSOR WITH HOLD FOR
SELECT current_setting('Warifu refused this commit, because an inbox handler has not finished')
