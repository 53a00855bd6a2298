package migrate

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

const createConcurrently = "CREATE INDEX CONCURRENTLY IF NOT EXISTS things_id_idx ON things (id, name)"

// databaseBeforeIndexStep returns a database whose only pending step builds an index
// concurrently. It is not a schema, because the build waits for the transactions
// of the whole database.
func databaseBeforeIndexStep(t *testing.T) (pool *pgxpool.Pool, url string, steps []Step) {
	t.Helper()
	url = testdb.Database(t)
	pool = connect(t, url+"&lock_timeout=20ms")
	mustUp(t, newMigrator(t, Config{DB: pool}), allStepIDs...)
	return pool, url, loadSteps(t, Postgres, map[string]string{"006_index.postgres.sql": "-- only: a test\n" + createConcurrently + ";\n"})
}

// beginOpenWrite leaves a write transaction open, which stalls a concurrent build.
func beginOpenWrite(t *testing.T, url string) pgx.Tx {
	t.Helper()
	tx, err := connect(t, url).Begin(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
	mustExec(t, tx, "INSERT INTO things (id, name) VALUES (0, 'open')")
	return tx
}

func indexes(t *testing.T, db DB) string {
	t.Helper()
	return queryText(t, db, `SELECT relname::TEXT, indisvalid FROM pg_index JOIN pg_class ON oid = indexrelid WHERE relname LIKE 'things_id_idx%' ORDER BY 1`)
}

const validIndex = "things_id_idx true\n"

// The build outlasts the lock timeout and the first lease.
func TestWritesContinueDuringAnIndexBuild(t *testing.T) {
	t.Parallel()
	pool, url, steps := databaseBeforeIndexStep(t)
	tx := beginOpenWrite(t, url)
	m := newMigrator(t, Config{DB: pool, Steps: steps, Lease: 2 * time.Second})
	up := make(chan error, 1)
	go func() {
		_, err := m.Up(t.Context())
		up <- err
	}()
	poll.Eventually(t, "the build starts", func() bool { return indexes(t, pool) != "" })
	var firstEnd time.Time
	if err := pool.QueryRow(t.Context(), "SELECT lease_until FROM warifu_schema").Scan(&firstEnd); err != nil {
		t.Fatal(err)
	}
	id := 0
	poll.Eventually(t, "the first lease would have ended", func() bool {
		id++
		mustExec(t, pool, "INSERT INTO things (id, name) VALUES ($1::INT8, $1::INT8::TEXT)", id)
		return queryText(t, pool, "SELECT now() > $1", firstEnd) == "true\n"
	})
	if err := tx.Commit(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := <-up; err != nil {
		t.Fatal(err)
	}
	if got := indexes(t, pool); got != validIndex {
		t.Errorf("indexes = %q, want %q", got, validIndex)
	}
	for _, conn := range pool.AcquireAllIdle(t.Context()) {
		if got := queryText(t, conn, "SHOW lock_timeout"); got != "20ms\n" {
			t.Errorf("a connection has the lock timeout %q, want the original 20ms", got)
		}
		conn.Release()
	}
}

// An interrupted concurrent build leaves invalid indexes. Both Up and the script printed
// for psql must replace them with one valid index.
func TestInterruptedIndexBuildIsRepaired(t *testing.T) {
	t.Parallel()
	for _, by := range []string{"up", "psql"} {
		t.Run(by, func(t *testing.T) {
			t.Parallel()
			pool, url, steps := databaseBeforeIndexStep(t)
			tx := beginOpenWrite(t, url)
			for _, sql := range []string{createConcurrently, "REINDEX INDEX CONCURRENTLY things_id_idx"} {
				if _, err := pool.Exec(t.Context(), sql); sqlState(err) != "55P03" {
					t.Fatalf("%s: %v, want a lock timeout", sql, err)
				}
			}
			if got := indexes(t, pool); got != "things_id_idx false\nthings_id_idx_ccnew false\n" {
				t.Fatalf("indexes after the interruptions = %q, want two invalid ones", got)
			}
			if err := tx.Commit(t.Context()); err != nil {
				t.Fatal(err)
			}
			m := newMigrator(t, Config{DB: pool, Steps: steps})
			if by == "up" {
				mustUp(t, m, "006.1")
			} else if out, err := psql(t, url+"&search_path=public", printedScript(t, Postgres, steps[len(steps)-1:])); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			if got := indexes(t, pool); got != validIndex {
				t.Errorf("indexes = %q, want %q", got, validIndex)
			}
			mustUp(t, m) // nothing is left to apply
		})
	}
}

func TestConcurrentBuildIsForPostgresOnly(t *testing.T) {
	t.Parallel()
	if _, err := Load(asFS(map[string]string{"006_index.sql": createConcurrently + ";\n"}), Postgres); err == nil {
		t.Error("a file for both dialects was accepted")
	}
}
