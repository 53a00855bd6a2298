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

// TestDatabase: its commits are slowed and are fast again, and after a crash it is
// where it was, as another process.
func TestDatabase(t *testing.T) {
	t.Parallel()
	testdb.Require(t)
	d, err := startDatabase(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := d.server.Close(); err != nil {
			t.Error(err)
		}
	})
	l := &Lab{database: d, config: Config{Scenario: &scenario.Scenario{Lab: &scenario.Lab{Store: storePostgreSQL}}}}
	ask := func(sql string) {
		t.Helper()
		if err := d.withConn(t.Context(), func(ctx context.Context, c *pgx.Conn) error {
			_, err := c.Exec(ctx, sql)
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
	ask(`CREATE TABLE t (n INT8)`)
	const delay = 80 * time.Millisecond
	slow := func(by time.Duration) {
		t.Helper()
		if err := l.setSyncDelay(t.Context(), by); err != nil {
			t.Fatal(err)
		}
		// PostgreSQL reloads its settings asynchronously.
		if err := d.server.Await(t.Context(), fmt.Sprintf("current_setting('commit_delay') = '%d'", by.Microseconds())); err != nil {
			t.Fatal(err)
		}
	}
	slow(delay)
	began := time.Now()
	ask(`INSERT INTO t VALUES (1)`)
	if took := time.Since(began); took < delay {
		t.Errorf("a slow commit took %v", took)
	}
	slow(0)
	was, err := l.Spent()
	if err != nil || was.DatabaseCPU == 0 || was.Starts != 1 {
		t.Errorf("spent %+v, %v", was, err)
	}
	pid, _ := d.processInfo()
	if err := l.Make(t.Context(), &scenario.Fault{Kind: scenario.FaultRestartDatabase, For: time.Nanosecond}); err != nil {
		t.Fatal(err)
	}
	ask(`INSERT INTO t VALUES (2)`)
	if again, starts := d.processInfo(); again == pid || starts != 2 {
		t.Errorf("process %d after %d, started %d times", again, pid, starts)
	}
}
