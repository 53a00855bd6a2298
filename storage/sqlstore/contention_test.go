package sqlstore_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/internal/poll"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/sqlstore/mitm"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// session is a connection beside those of the store.
type session struct {
	*pgx.Conn
	t *testing.T
}

func newSession(t *testing.T, url string) *session {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) }) // its transaction goes with it
	return &session{Conn: conn, t: t}
}

func (s *session) run(statements ...string) {
	s.t.Helper()
	for _, sql := range statements {
		if _, err := s.Exec(s.t.Context(), sql); err != nil {
			s.t.Fatalf("%s: %v", sql, err)
		}
	}
}

func (s *session) number(sql string, args ...any) (n int64) {
	s.t.Helper()
	if err := s.QueryRow(s.t.Context(), sql, args...).Scan(&n); err != nil {
		s.t.Fatalf("%s: %v", sql, err)
	}
	return n
}

// waiting is how many sessions wait for a lock of another one.
func (s *session) waiting(holder *session) int64 {
	s.t.Helper()
	return s.number("SELECT count(*) FROM pg_stat_activity WHERE $1::INT4 = ANY (pg_blocking_pids(pid))", int32(holder.PgConn().PID()))
}

// waited waits until a session waits for a lock of holder's.
func (s *session) waited(holder *session) {
	s.t.Helper()
	poll.Eventually(s.t, "a call waits for the lock", func() bool { return s.waiting(holder) > 0 })
}

// background is a call that waits for the lock of another session.
type background struct {
	holder *session
	done   chan error
}

// stuck makes every connection for traffic of a store with one wait for a lock.
func stuck(t *testing.T, url string, s storage.Store) *background {
	t.Helper()
	b := &background{holder: newSession(t, url), done: make(chan error, 1)}
	b.holder.run("BEGIN", "LOCK TABLE claims IN ACCESS EXCLUSIVE MODE")
	go func() {
		_, err := s.Get(context.WithoutCancel(t.Context()), matrixKeys)
		b.done <- err
	}()
	newSession(t, url).waited(b.holder)
	return b
}

// free ends the lock and returns what the call says.
func (b *background) free() error {
	b.holder.run("ROLLBACK")
	return <-b.done
}

// TestAllConnectionsBusy: with every connection in use a call gives up after
// AcquireTimeout, however long CallTimeout is and whatever the pauses between
// tries are, and the store is ready all the same.
func TestAllConnectionsBusy(t *testing.T) {
	t.Parallel()
	const acquire = 500 * time.Millisecond
	var backoffs atomic.Int64
	url := cleanSchema(t)
	s := open(t, url, nil, time.Hour, func(c *sqlstore.Config) {
		c.Conns, c.AcquireTimeout, c.CallTimeout, c.LockTimeout = 1, acquire, 10*time.Minute, 10*time.Minute
		c.Rand = func() float64 { backoffs.Add(1); return 1 }
	})
	b := stuck(t, url, s)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for name, call := range map[string]func(context.Context) error{
		"read": func(ctx context.Context) error { _, err := s.Get(ctx, matrixKeys); return err },
		"write": func(ctx context.Context) error {
			_, err := s.InsertOrGet(ctx, []claim.Request{matrixRequest(matrixKeys[0], 1)})
			return err
		},
	} {
		began, before := time.Now(), backoffs.Load()
		err := call(ctx)
		if took := time.Since(began); !errors.Is(err, storage.ErrUnavailable) || !errors.Is(err, storage.ErrBusy) || took < acquire || ctx.Err() != nil {
			t.Errorf("a %s is answered %v after %v, want %v after %v", name, err, took, storage.ErrUnavailable, acquire)
		}
		if retries := backoffs.Load() - before; retries != 0 {
			t.Errorf("a %s was retried %d times", name, retries)
		}
	}
	if err := s.Ready(t.Context()); err != nil {
		t.Errorf("ready: %v", err)
	}
	if err := b.free(); err != nil {
		t.Errorf("the call that has the connection: %v", err)
	}
}

// The pool pings an idle connection. That is no wait for a free one, so AcquireTimeout must not stop a sweep or Open.
func TestASlowPingDoesNotFailBackgroundWork(t *testing.T) {
	t.Parallel()
	const acquire = 500 * time.Millisecond
	var slowNext atomic.Bool
	_, url := startProxy(t, cleanSchema(t), sqlstore.Postgres, mitm.Config{Decide: func(mitm.Trip) mitm.Fault {
		if slowNext.Swap(false) {
			time.Sleep(2 * acquire)
		}
		return mitm.Fault{}
	}})
	s := open(t, url, nil, time.Hour, func(c *sqlstore.Config) { c.AcquireTimeout, c.ConnectTimeout = acquire, testTimeout })
	time.Sleep(1100 * time.Millisecond) // pgxpool pings after one idle second
	slowNext.Store(true)
	if _, err := s.Sweep(t.Context(), storage.Sweep{Limit: 1}); err != nil || slowNext.Load() {
		t.Errorf("sweep: %v; the delay was unused: %t", err, slowNext.Load())
	}
}

// TestLateForClose: who comes while Close waits for a call under way is told so
// at once, and that call is finished.
func TestLateForClose(t *testing.T) {
	t.Parallel()
	url := cleanSchema(t)
	s, err := sqlstore.Open(t.Context(), sqlstore.Config{URL: url, Conns: 1, SweepConns: 1, AcquireTimeout: time.Minute, CallTimeout: time.Minute, LockTimeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	b := stuck(t, url, s)
	closed, late := make(chan error, 1), make(chan error, 1)
	go func() { closed <- s.Close() }()
	go func() {
		// Ready needs no lock: it succeeds until Close has begun.
		var err error
		for err == nil {
			err = s.Ready(context.WithoutCancel(t.Context()))
		}
		_, get := s.Get(context.WithoutCancel(t.Context()), matrixKeys)
		late <- errors.Join(err, get)
	}()
	select {
	case err := <-late:
		if !errors.Is(err, storage.ErrClosed) || strings.Count(err.Error(), storage.ErrClosed.Error()) != 2 {
			t.Errorf("late calls are told %v, want %v", err, storage.ErrClosed)
		}
	case <-time.After(20 * time.Second):
		t.Error("late calls wait for Close")
	}
	select {
	case err := <-closed:
		t.Errorf("closed with a call under way: %v", err)
	default:
	}
	if err := b.free(); err != nil {
		t.Errorf("the call under way: %v", err)
	}
	if err := <-closed; err != nil {
		t.Errorf("close: %v", err)
	}
}

const (
	crossRounds = 50
	crossKeys   = 60
)

// TestMixedBatchesNeverDeadlock has two callers do different things with the
// same keys at once, each several in one batch.
func TestMixedBatchesNeverDeadlock(t *testing.T) {
	t.Parallel()
	url := ownDatabase(t)
	watch := newSession(t, testdb.Shared(t).URL())
	name := newSession(t, url).Config().Database
	deadlocks := func() int64 {
		watch.run("SELECT pg_stat_clear_snapshot()")
		return watch.number("SELECT deadlocks FROM pg_stat_database WHERE datname = $1", name)
	}
	t.Run("rounds", func(t *testing.T) {
		// What waits is looked at soon: a deadlock costs the rounds no second.
		s := open(t, with(url, "deadlock_timeout=20"), nil, time.Hour, func(c *sqlstore.Config) { c.Conns = 6 })
		for round := range crossRounds {
			crossRound(t, s, round)
		}
	})
	// A session tells its numbers at the latest when it ends.
	poll.Eventually(t, "the store's sessions have ended", func() bool {
		return watch.number("SELECT count(*) FROM pg_stat_activity WHERE datname = $1 AND application_name LIKE 'warifu%'", name) == 0
	})
	if n := deadlocks(); n != 0 {
		t.Errorf("%d deadlocks in %d rounds", n, crossRounds)
	}
}

func crossRound(t *testing.T, s storage.Store, round int) {
	t.Helper()
	var reqs []claim.Request
	for i := range crossKeys {
		reqs = append(reqs, matrixRequest(claim.Key{Tenant: 1, Consumer: "cross", EventID: fmt.Sprintf("%d-%d", round, i)}, 1))
	}
	found, err := s.InsertOrGet(t.Context(), reqs)
	if err != nil {
		t.Fatal(err)
	}
	kinds := []claim.TransitionKind{claim.Complete, claim.Extend, claim.Release}
	var wg sync.WaitGroup
	for side := range 2 {
		var ts []claim.Transition
		for i := range reqs {
			ts = append(ts, claim.Transition{
				Kind: kinds[(i+side)%len(kinds)], Key: reqs[i].Key, Attempt: attemptID(1), Fence: found[i].Record.Fence,
				Lease: time.Minute, Completion: small(),
			})
		}
		wg.Go(func() {
			out, err := s.Transition(t.Context(), ts)
			if err != nil {
				t.Errorf("round %d: %v", round, err)
			}
			for i := range out {
				if out[i].Err != nil {
					t.Errorf("round %d, item %d: %v", round, i, out[i].Err)
				}
			}
		})
	}
	wg.Wait()
}
