package replication_test

import (
	"context"
	"errors"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/storage/sqlstore/pgtest"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// The inbox records an event in the transaction of its effect. The outbox's relay publishes the
// events that a transaction has written. Neither may rely on a commit that a failover could lose.

// primary is a PostgreSQL server that requires one synchronous standby.
type primary struct {
	url   string
	admin *pgxpool.Pool // commits without waiting for the standby
	app   *pgxpool.Pool // waits for it
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newPrimary starts a primary without its standby. roles lists further roles for the app, after a comma.
func newPrimary(t *testing.T, roles string) *primary {
	t.Helper()
	server := testdb.Private(t, pgtest.Config{Settings: map[string]string{
		"synchronous_standby_names": "*", "synchronous_commit": "local", "wal_level": "replica", "max_wal_senders": "2",
	}})
	p := &primary{url: server.URL()}
	var err error
	p.admin, err = pgxpool.New(t.Context(), p.url)
	must(t, err)
	t.Cleanup(p.admin.Close)
	in, err := inbox.DDL("postgres", "")
	must(t, err)
	out, err := outbox.DDL("postgres", "")
	must(t, err)
	_, err = p.admin.Exec(t.Context(), in+out+"CREATE ROLE app IN ROLE pg_read_all_data, pg_write_all_data"+roles)
	must(t, err)
	p.app, err = pgxpool.New(t.Context(), p.url+"&synchronous_commit=on&role=app")
	must(t, err)
	t.Cleanup(p.app.Close)
	return p
}

func (p *primary) returnsRow(t *testing.T, query string) bool {
	t.Helper()
	tag, err := p.admin.Exec(context.Background(), query)
	if err != nil {
		t.Error(err)
	}
	return tag.RowsAffected() > 0
}

// startStandby connects pg_receivewal, which acknowledges WAL like a standby.
func (p *primary) startStandby(t *testing.T) *subprocess.Process {
	t.Helper()
	var bin string
	must(t, p.admin.QueryRow(t.Context(), "SELECT setting FROM pg_config WHERE name = 'BINDIR'").Scan(&bin))
	receiver := subprocess.MustStart(t, subprocess.Command(filepath.Join(bin, "pg_receivewal"), "--synchronous", "--no-loop", "-D", t.TempDir(), "-d", p.url))
	receiver.MustAwait(t, "to become the synchronous standby", func() bool {
		return p.returnsRow(t, "SELECT FROM pg_stat_replication WHERE sync_state = 'sync'")
	})
	return receiver
}

const cancelWaits = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"

// cancelWaitsDuring cancels every replication wait while do runs. A canceled wait makes COMMIT
// succeed although the standby has not confirmed it.
func (p *primary) cancelWaitsDuring(t *testing.T, do func()) {
	t.Helper()
	var stop atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop.Store(true)
	wg.Go(func() {
		for ; !stop.Load(); time.Sleep(5 * time.Millisecond) {
			p.returnsRow(t, cancelWaits)
		}
	})
	do()
}

// forEachStandbyOutage runs test once for each way to lose the standby.
func forEachStandbyOutage(t *testing.T, test func(t *testing.T, p *primary, repair func())) {
	t.Helper()
	t.Run("disconnected, ordinary role", func(t *testing.T) {
		t.Parallel()
		p := newPrimary(t, "")
		test(t, p, func() { p.startStandby(t) })
	})
	t.Run("stalled, role reads statistics", func(t *testing.T) {
		t.Parallel()
		p := newPrimary(t, ", pg_read_all_stats")
		standby := p.startStandby(t)
		must(t, standby.Signal(syscall.SIGSTOP))
		_, err := syscall.Wait4(standby.PID(), nil, syscall.WUNTRACED, nil)
		must(t, err)
		test(t, p, func() { must(t, standby.Signal(syscall.SIGCONT)) })
	})
}

func newInbox(t *testing.T) *inbox.Inbox {
	t.Helper()
	in, err := inbox.New(inbox.Config{RedeliveryWindow: time.Hour, Attempts: 1})
	must(t, err)
	return in
}

func deliver[T any](t *testing.T, db sqltx.DB[T], id string) (warifu.Result, error) {
	t.Helper()
	return inbox.Run(t.Context(), newInbox(t), db, warifu.Event{Consumer: "c", ID: id},
		func(context.Context, T) (warifu.Completion, error) { return warifu.Completion{}, nil })
}

func TestRunAcceptsOnlyReplicatedCommits(t *testing.T) {
	t.Parallel()
	forEachStandbyOutage(t, func(t *testing.T, p *primary, repair func()) {
		t.Helper()
		db := stdlib.OpenDBFromPool(p.app)
		t.Cleanup(func() { _ = db.Close() })
		drivers := map[string]func(id string) (warifu.Result, error){
			"pgx":          func(id string) (warifu.Result, error) { return deliver(t, sqltx.PostgresDB(p.app), id) },
			"database/sql": func(id string) (warifu.Result, error) { return deliver(t, sqltx.PostgresSQLDB(db, nil), id) },
		}
		p.cancelWaitsDuring(t, func() {
			for name, run := range drivers {
				for _, delivery := range []string{"first", "duplicate"} {
					// A late cancel request can fail another statement instead.
					poll.Eventually(t, "the run to fail as unconfirmed", func() bool {
						r, err := run(name)
						if r.Accepted {
							t.Fatalf("%s, %s: accepted without the standby", name, delivery)
						}
						return errors.Is(err, inbox.ErrUnconfirmed) && inbox.IsRetryable(err)
					})
				}
			}
		})
		repair()
		for name, run := range drivers {
			if r, err := run(name); err != nil || !r.Replayed {
				t.Errorf("%s: duplicate after the repair = %+v, %v; want a replay", name, r, err)
			}
			if r, err := run(name + " new"); err != nil || !r.Applied {
				t.Errorf("%s: new event after the repair = %+v, %v; want it applied", name, r, err)
			}
		}
	})
}

// The original commit may not be replicated yet, so the duplicate must not be acknowledged sooner.
func TestCommitOfDuplicateWaitsForStandby(t *testing.T) {
	t.Parallel()
	p := newPrimary(t, "")
	_, err := deliver(t, sqltx.PostgresDB(p.admin), "E1")
	must(t, err)
	tx, err := p.app.Begin(t.Context())
	must(t, err)
	r, err := newInbox(t).Apply(t.Context(), sqltx.Postgres(tx), warifu.Event{Consumer: "c", ID: "E1"},
		func(context.Context) (warifu.Completion, error) { return warifu.Completion{}, nil })
	if err != nil || !r.Replayed {
		t.Errorf("Apply = %+v, %v; want a replay", r, err)
	}
	committed := make(chan error, 1)
	go func() { committed <- tx.Commit(t.Context()) }()
	poll.Eventually(t, "the commit to wait for the standby", func() bool {
		if len(committed) > 0 {
			t.Fatal("the commit did not wait")
		}
		return p.returnsRow(t, "SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
	})
	p.startStandby(t)
	must(t, <-committed)
}

type broker struct{ published atomic.Int64 }

func (b *broker) Publish(_ context.Context, messages []outbox.Message) []error {
	b.published.Add(int64(len(messages)))
	return make([]error, len(messages))
}

func TestRelayPublishesOnlyReplicatedEvents(t *testing.T) {
	t.Parallel()
	forEachStandbyOutage(t, func(t *testing.T, p *primary, repair func()) {
		t.Helper()
		box, err := outbox.New(outbox.Config{})
		must(t, err)
		tx, err := p.admin.Begin(t.Context())
		must(t, err)
		_, err = box.Write(t.Context(), sqltx.Postgres(tx), outbox.Event{ID: `a "b", \c`, Topic: "t"})
		must(t, errors.Join(err, tx.Commit(t.Context())))
		var b broker
		relay, err := outbox.NewRelay(outbox.RelayConfig{
			Outbox: box, DB: sqltx.Postgres(p.app), Publisher: &b, Poll: time.Millisecond, PublishTimeout: time.Second, Lease: 5 * time.Second,
		})
		must(t, err)
		var wg sync.WaitGroup
		t.Cleanup(wg.Wait)
		wg.Go(func() { _ = relay.Run(t.Context()) })
		p.cancelWaitsDuring(t, func() {
			poll.Eventually(t, "the relay to fail or publish", func() bool { return relay.Stats().Failures >= 2 || b.published.Load() > 0 })
		})
		if b.published.Load() > 0 {
			t.Error("published without the standby")
		}
		repair()
		poll.Eventually(t, "the relay to publish", func() bool {
			return relay.Stats().Sent == 1 && !p.returnsRow(t, "SELECT FROM warifu_outbox_leases WHERE token <> ''")
		})
	})
}
