package migrate

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"time"
)

var addColumn = regexp.MustCompile(`^ALTER TABLE ([a-z0-9_]+) ADD COLUMN\s`)

// addColumnBlock takes a table name and an ALTER TABLE statement that needs an exclusive lock.
// Other statements queue behind the lock request, so each try gives up before their lock timeout.
// That wait is too short to cancel an autovacuum. The initial LOCK TABLE cancels it instead, and
// blocks neither reads nor writes.
const addColumnBlock = `DO $migration$
BEGIN
  LOCK TABLE %[1]s IN SHARE UPDATE EXCLUSIVE MODE;
  SET LOCAL lock_timeout = '50ms';
  FOR try IN 1..10 LOOP
    BEGIN
      %[2]s;
      RETURN;
    EXCEPTION WHEN lock_not_available THEN
      IF try = 10 THEN RAISE; END IF;
      PERFORM pg_sleep(0.5);
    END;
  END LOOP;
END $migration$`

// addsColumn reports whether the step adds a column on PostgreSQL. CockroachDB
// does that without blocking.
func (s Step) addsColumn() bool { return s.dialect == Postgres && addColumn.MatchString(s.SQL) }

// statement returns the SQL to send for the step.
func (s Step) statement() string {
	if !s.addsColumn() {
		return s.SQL
	}
	return fmt.Sprintf(addColumnBlock, addColumn.FindStringSubmatch(s.SQL)[1], s.SQL)
}

// addColumn waits up to WaitMax for the transactions that use the step's table.
func (m *Migrator) addColumn(ctx context.Context, s Step) error {
	const lockNotAvailable = "55P03"
	timeout := time.NewTimer(m.cfg.WaitMax)
	defer timeout.Stop()
	for {
		err := m.exec(ctx, "run", s.statement())
		if sqlState(err) != lockNotAvailable || ctx.Err() != nil {
			return err
		}
		select {
		case <-timeout.C:
			return fmt.Errorf("another transaction is using the table; end it, then migrate again: %w", err)
		default:
			m.cfg.Logger.InfoContext(ctx, "waiting for a transaction that uses the table; writes continue", slog.String("step", s.ID()))
		}
	}
}
