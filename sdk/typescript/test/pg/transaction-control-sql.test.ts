import { expect, test } from "vitest";
import { controlStatement } from "../../src/pg/transaction-control-sql.js";

// `controlStatement` finds SQL that begins or ends a transaction, which an inbox handler must not run.
test.each([
  "begin", " Begin isolation level serializable", "START\nTRANSACTION", "commit and chain", "END;", "abort", "ROLLBACK WORK",
  "PREPARE TRANSACTION 'x'", "SELECT 1; ROLLBACK; SELECT 2", "/* a /* b */ c */ COMMIT", "-- it's\nCOMMIT", "ROLLBACK -- TO s",
  "SELECT '\\'; COMMIT", "SELECT date'\\'; COMMIT", "SELECT E'\\''; COMMIT", "SELECT $1, a$b$; COMMIT", "DO $$ BEGIN END $$; COMMIT",
  "CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT 1; END; END",
])("%j is transaction control", (sql) => {
  expect(controlStatement(sql)).toBeDefined();
}); // prettier-ignore

test.each([
  "", "SAVEPOINT s", "RELEASE s", 'rollback to "s"', "ROLLBACK TRANSACTION /**/ TO SAVEPOINT s", "SELECT CASE WHEN true THEN 1 END",
  "SELECT 'it''s; COMMIT'", "SELECT e'a''\\'; COMMIT'", 'SELECT 1 AS "; COMMIT"', "DO $x$ BEGIN PERFORM $$a$$; END $x$", "SELECT 1 -- ; COMMIT",
  "/* /* */ ; COMMIT */", "CREATE TEMP TABLE t () ON COMMIT DROP", "PREPARE transactions AS SELECT 1", "SELECT '; COMMIT",
  "CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT 1; END",
])("%j is not transaction control", (sql) => {
  expect(controlStatement(sql)).toBeUndefined();
}); // prettier-ignore
