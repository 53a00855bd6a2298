package lab

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/loadtest/scenario"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// A lab is the servers and the database that a load test starts for itself. Make injects a
// fault and undoes it. Spent reports the CPU time and the number of process starts.
func TestLabSlowsAndRestartsItsDatabase(t *testing.T) {
	t.Parallel()
	testdb.Require(t)
	db, err := startDatabase(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := db.server.Close(); err != nil {
			t.Error(err)
		}
	})
	l := &Lab{database: db, config: Config{Scenario: &scenario.Scenario{Lab: &scenario.Lab{Store: storePostgreSQL}}}}
	execSQL := func(sql string) {
		t.Helper()
		if err := db.withConn(t.Context(), func(ctx context.Context, c *pgx.Conn) error {
			_, err := c.Exec(ctx, sql)
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
	execSQL(`CREATE TABLE t (n INT8)`)
	const delay = 80 * time.Millisecond
	setCommitDelay := func(by time.Duration) {
		t.Helper()
		if err := l.setSyncDelay(t.Context(), by); err != nil {
			t.Fatal(err)
		}
		// PostgreSQL reloads its settings asynchronously.
		if err := db.server.Await(t.Context(), fmt.Sprintf("current_setting('commit_delay') = '%d'", by.Microseconds())); err != nil {
			t.Fatal(err)
		}
	}
	setCommitDelay(delay)
	start := time.Now()
	execSQL(`INSERT INTO t VALUES (1)`)
	if took := time.Since(start); took < delay {
		t.Errorf("the slowed commit took %v, want at least %v", took, delay)
	}
	setCommitDelay(0)
	usage, err := l.Spent()
	if err != nil || usage.DatabaseCPU == 0 || usage.Starts != 1 {
		t.Errorf("Spent = %+v, %v; want some database CPU time and 1 start", usage, err)
	}
	pid, _ := db.processInfo()
	if err := l.Make(t.Context(), &scenario.Fault{Kind: scenario.FaultRestartDatabase, For: time.Nanosecond}); err != nil {
		t.Fatal(err)
	}
	// The restarted database has the same address and data.
	execSQL(`INSERT INTO t VALUES (2)`)
	if newPID, starts := db.processInfo(); newPID == pid || starts != 2 {
		t.Errorf("after the restart: PID %d (was %d), %d starts; want a new PID and 2 starts", newPID, pid, starts)
	}
}
