package migrate

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// shortLease is short enough to wait for, and outlasts a pause of a busy machine.
const shortLease = 4 * time.Second

// onceBefore returns a hook that runs do before the first statement that contains text.
func onceBefore(text string, do func(context.Context) error) func(context.Context, int, string, func() error) error {
	var done bool
	return func(ctx context.Context, _ int, sql string, run func() error) error {
		if !done && strings.Contains(sql, text) {
			done = true
			if err := do(ctx); err != nil {
				return err
			}
		}
		return run()
	}
}

// A migrator holds a lease while it applies steps. The first one dies at the sixth step, 004.2,
// which creates the unique index things_owner_idx. Expiry is judged by the database's clock.
func TestDeadHoldersLeaseIsTakenOnlyAfterItExpires(t *testing.T) {
	t.Parallel()
	pool, _ := newEmptySchema(t)
	dead := false
	first := newMigrator(t, Config{Owner: "first", DB: &hookedDB{pool: pool, around: func(_ context.Context, _ int, sql string, run func() error) error {
		dead = dead || strings.Contains(sql, "things_owner_idx")
		if dead {
			return errKilled
		}
		return run()
	}}, Lease: shortLease})
	if _, err := first.Up(t.Context()); !errors.Is(err, errKilled) {
		t.Fatalf("Up = %v, want errKilled", err)
	}
	s, err := first.Status(t.Context())
	if err == nil {
		t.Fatalf("Status of the killed migrator = %+v, want an error", s)
	}
	end := queryText(t, pool, `SELECT lease_until FROM warifu_schema`)
	second := newMigrator(t, Config{DB: pool, Lease: shortLease})
	s, err = second.Status(t.Context())
	if err != nil || !strings.HasPrefix(s.Holder, "first ") || s.HeldUntil.IsZero() {
		t.Fatalf("status = %+v, %v; want the lease still held by first", s, err)
	}
	mustUp(t, second, allStepIDs[5:]...)
	early := queryText(t, pool, `SELECT count(*) FROM warifu_schema_steps WHERE (version, statement) >= (4, 2) AND applied_at < $1::TEXT::TIMESTAMPTZ`,
		s.HeldUntil.Format(time.RFC3339Nano))
	if early != "0\n" {
		t.Errorf("%s steps were applied before the lease ended at %s", early, end)
	}
	if got := queryText(t, pool, `SELECT lease_owner, lease_fence FROM warifu_schema`); got != " 2\n" {
		t.Errorf("lease owner and fence = %q, want no owner and fence 2", got)
	}
}

// While the migrator "slow" holds the lease and is about to run its first step, another one waits.
func TestWaitForTheLeaseEndsAtWaitMaxOrCancellation(t *testing.T) {
	t.Parallel()
	pool, _ := newEmptySchema(t)
	blocked := newMigrator(t, Config{Owner: "slow", DB: &hookedDB{pool: pool, around: onceBefore("CREATE TABLE IF NOT EXISTS things", func(ctx context.Context) error {
		m := newMigrator(t, Config{DB: pool, WaitMax: 300 * time.Millisecond, Lease: 200 * time.Millisecond})
		if _, err := m.Up(ctx); !errors.Is(err, ErrHeld) || !strings.Contains(err.Error(), `by "slow `) {
			t.Errorf("Up = %v, want ErrHeld with the holder's name", err)
		}
		canceled, cancel := context.WithCancel(ctx)
		cancel()
		if _, err := m.Up(canceled); !errors.Is(err, context.Canceled) {
			t.Errorf("Up = %v, want context.Canceled", err)
		}
		return nil
	})}})
	mustUp(t, blocked, allStepIDs...)
}

// The holder pauses before one of its statements. Meanwhile its lease expires and another
// migrator finishes the migration.
func TestHolderThatLostItsLeaseChangesNothing(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		sql  string // the holder pauses before the statement that contains sql
		lost bool   // Up must return ErrLeaseLost
	}{
		"read steps": {sql: "FROM warifu_schema_steps", lost: true},
		"renew":      {sql: renewLease, lost: true},
		"step":       {sql: "CREATE UNIQUE INDEX", lost: true},
		"record":     {sql: recordStep, lost: true},
		"release":    {sql: releaseLease},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool, _ := newEmptySchema(t)
			var want string
			var held, stopped bool
			var later []string
			stale := newMigrator(t, Config{Owner: "stale", DB: &hookedDB{pool: pool, around: func(_ context.Context, _ int, sql string, run func() error) error {
				if stopped {
					later = append(later, sql)
					return run()
				}
				if held && strings.Contains(sql, c.sql) {
					stopped = true
					expireLease(t, pool)
					more := loadSteps(t, Postgres, map[string]string{"006_more.sql": "DROP TABLE IF EXISTS zones;\n"})
					if _, err := newMigrator(t, Config{DB: pool, Steps: more}).Up(t.Context()); err != nil {
						t.Error(err)
					}
					want = dumpSchema(t, pool, true)
				}
				held = held || sql == takeLease
				return run()
			}}})
			applied, err := stale.Up(t.Context())
			if c.lost && !errors.Is(err, ErrLeaseLost) || !c.lost && err != nil {
				t.Errorf("Up = %v, %v; want ErrLeaseLost: %t", stepIDs(applied), err, c.lost)
			}
			if !stopped {
				t.Fatal("the holder never reached the statement")
			}
			if got := dumpSchema(t, pool, true); got != want {
				t.Errorf("the stale holder changed\n%sto\n%s", want, got)
			}
			for _, sql := range later { // the statements that followed the paused one
				if strings.HasPrefix(sql, "CREATE") || strings.HasPrefix(sql, "ALTER") {
					t.Errorf("the stale holder went on to run %s", sql)
				}
			}
		})
	}
}

func TestLeaseIsRenewedDuringALongStatement(t *testing.T) {
	t.Parallel()
	pool, _ := newEmptySchema(t)
	m := newMigrator(t, Config{Lease: shortLease, DB: &hookedDB{pool: pool, around: onceBefore("CREATE UNIQUE INDEX", func(context.Context) error {
		first := queryText(t, pool, `SELECT lease_until FROM warifu_schema`)
		poll.Eventually(t, "two leases have passed", func() bool {
			if queryText(t, pool, `SELECT lease_until < now() FROM warifu_schema`) != "false\n" {
				t.Error("the lease expired")
				return true
			}
			return queryText(t, pool, `SELECT now() > $1::TEXT::TIMESTAMPTZ + $2::TEXT::INTERVAL`, pgTime(first), shortLease.String()) == "true\n"
		})
		return nil
	})}})
	mustUp(t, m, allStepIDs...)
}

// pgTime converts a time from queryText's format to PostgreSQL's.
func pgTime(printed string) string {
	fields := strings.Fields(printed)
	return fields[0] + " " + fields[1] + fields[2]
}

// The sixth step hangs until it is canceled. Meanwhile the lease is taken, or cannot be renewed.
func TestRunningStatementIsCanceledWhenTheLeaseIsLost(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		lose           func(t *testing.T, db DB) bool // whether renewals fail from now on
		wantNotRenewed bool                           // the error reports a failed renewal, not a takeover
	}{
		"taken": {func(t *testing.T, db DB) bool {
			t.Helper()
			mustExec(t, db, `UPDATE warifu_schema SET lease_owner = 'thief', lease_fence = lease_fence + 1`)
			return false
		}, false},
		"unreachable": {func(*testing.T, DB) bool { return true }, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pool, _ := newEmptySchema(t)
			var failing atomic.Bool
			var recorded []string
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			m := newMigrator(t, Config{Lease: shortLease, DB: &hookedDB{pool: pool, around: func(ctx context.Context, _ int, sql string, run func() error) error {
				switch {
				case strings.Contains(sql, "CREATE UNIQUE INDEX"):
					failing.Store(c.lose(t, pool))
					<-ctx.Done()
					return ctx.Err()
				case sql == renewLease && failing.Load():
					return errKilled
				case sql == recordStep:
					recorded = append(recorded, sql)
				}
				return run()
			}}})
			applied, err := m.Up(ctx)
			if !errors.Is(err, ErrLeaseLost) || strings.Contains(err.Error(), "not renewed") != c.wantNotRenewed || len(applied) != 5 {
				t.Errorf("Up = %v, %v; want 5 steps and ErrLeaseLost with its cause", stepIDs(applied), err)
			}
			if len(recorded) != 5 {
				t.Errorf("%d steps recorded, want 5", len(recorded))
			}
		})
	}
}

// The first holder records its step just before the second takes the lease, when the second has
// already read the list of steps. The second must not run that step again.
func TestExpiredHolderMayRecordAStepUntilTakeover(t *testing.T) {
	t.Parallel()
	pool, _ := newEmptySchema(t)
	m := newMigrator(t, Config{DB: pool, Steps: loadSteps(t, Postgres, nil)})
	if err := m.createBookkeeping(t.Context()); err != nil {
		t.Fatal(err)
	}
	first := mustAcquire(t, &lease{m: m, owner: "first", fence: 1})
	mustExec(t, pool, m.cfg.Steps[0].SQL)
	expireLease(t, pool)
	second := newMigrator(t, Config{DB: &hookedDB{pool: pool, around: onceBefore(takeLease, func(ctx context.Context) error {
		return first.record(ctx, m.cfg.Steps[0])
	})}})
	mustUp(t, second, allStepIDs[1:]...)
	if err := first.record(t.Context(), m.cfg.Steps[1]); !errors.Is(err, ErrLeaseLost) {
		t.Errorf("record after the takeover = %v, want ErrLeaseLost", err)
	}
}

func TestLeaseIsExclusiveAndFencesItsFormerHolder(t *testing.T) {
	t.Parallel()
	pool, _ := newEmptySchema(t)
	m := newMigrator(t, Config{DB: pool})
	if err := m.createBookkeeping(t.Context()); err != nil {
		t.Fatal(err)
	}
	first := mustAcquire(t, &lease{m: m, owner: "first", fence: 1})
	second := &lease{m: m, owner: "second", fence: 2}
	if mine, err := second.tryAcquire(t.Context()); mine || err != nil { // as if it had earlier read the lease as free
		t.Fatalf("tryAcquire of a held lease = %t, %v; want false", mine, err)
	}
	expireLease(t, pool)
	mustAcquire(t, second)
	want := dumpSchema(t, pool, true)
	for name, act := range map[string]func() error{
		"record": func() error { return first.record(t.Context(), m.cfg.Steps[0]) },
		"renew":  func() error { return first.renew(t.Context()) },
	} {
		if err := act(); !errors.Is(err, ErrLeaseLost) {
			t.Errorf("%s by the former holder = %v, want ErrLeaseLost", name, err)
		}
	}
	first.release(t.Context())
	if got := dumpSchema(t, pool, true); got != want {
		t.Errorf("the former holder changed\n%sto\n%s", want, got)
	}
	if err := second.record(t.Context(), m.cfg.Steps[0]); err != nil {
		t.Error(err)
	}
}

func mustAcquire(t *testing.T, l *lease) *lease {
	t.Helper()
	if mine, err := l.tryAcquire(t.Context()); !mine {
		t.Fatalf("the lease was not acquired: %v", err)
	}
	return l
}

// The test resends every write of a finished Up while the lease is free, held and expired.
func TestLateDuplicatesOfUpsWritesChangeNothing(t *testing.T) {
	t.Parallel()
	pool, _ := newEmptySchema(t)
	copies := &recordingDB{DB: pool}
	mustUp(t, newMigrator(t, Config{DB: copies}), allStepIDs...)
	check := func(when string) {
		t.Helper()
		want := queryText(t, pool, `SELECT version, statement, lease_owner, lease_fence, lease_until FROM warifu_schema`) + dumpSchema(t, pool, true)
		for _, c := range copies.sent {
			if strings.HasPrefix(c.sql, "INSERT INTO owners") || strings.HasPrefix(c.sql, "UPDATE owners") {
				continue // the lease does not fence a migration's own data changes
			}
			_, err := pool.Exec(t.Context(), c.sql, c.args...)
			if got := queryText(t, pool, `SELECT version, statement, lease_owner, lease_fence, lease_until FROM warifu_schema`) + dumpSchema(t, pool, true); err != nil || got != want {
				t.Fatalf("%s: %v, changed\n%sto\n%sby %s", when, err, want, got, c.sql)
			}
		}
	}
	check("free")
	mustExec(t, pool, takeLease, "another", 1, time.Minute)
	check("held")
	expireLease(t, pool)
	check("expired")
}

// recordingDB records every Exec.
type recordingDB struct {
	DB
	sent []sentStatement // needs no lock: the lease is too long for a renewal to run
}

type sentStatement struct {
	sql  string
	args []any
}

func (c *recordingDB) Exec(ctx context.Context, sql string, args ...any) (pgconn.CommandTag, error) {
	c.sent = append(c.sent, sentStatement{sql, args})
	return c.DB.Exec(ctx, sql, args...)
}
