package consumer_test

import (
	"context"
	"database/sql"
	"path/filepath"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/inbox"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// The loop retries a failing message until its retry period ends, and then dead-letters it. It logs
// "runs alone" for an event that it suspects of crashing a worker.

// useInbox replaces the service handler by an inbox on SQLite.
func (r *loopTest) useInbox() {
	must := func(_ any, err error) {
		r.Helper()
		if err != nil {
			r.Fatal(err)
		}
	}
	db, err := sql.Open("sqlite", filepath.Join(r.TempDir(), "inbox.db")+"?_pragma=synchronous(0)")
	must(db, err)
	r.Cleanup(func() { must(nil, db.Close()) })
	db.SetMaxOpenConns(1)
	ddl, err := inbox.DDL("sqlite", "")
	must(ddl, err)
	must(db.Exec(ddl))
	in, err := inbox.New(inbox.Config{RedeliveryWindow: time.Hour})
	must(in, err)
	r.cfg.Handler = consumer.Inbox(in, sqltx.SQLiteDB(db), func(ctx context.Context, m *consumer.Message, _ *sql.Conn) (warifu.Completion, error) {
		return r.handle(ctx, m, warifu.Grant{})
	})
}

// An ordered message never moves to the retry queue, so no header can carry its retry schedule. The
// loop stores the schedule in retry markers, events of its own that the next worker reads.
func TestDeploysDoNotRestartThePeriodOfAnOrderedMessage(t *testing.T) {
	const period = 12 * time.Minute
	for name, c := range map[string]struct {
		err           error
		inbox, costly bool          // costly: a run may have had an effect, so there are only five
		lifetime      time.Duration // of each worker
		deploysMax    int
	}{
		"no effect":           {err: warifu.Retryable(errHandler), lifetime: 3 * time.Minute, deploysMax: 6},
		"unknown outcome":     {err: errHandler, costly: true, lifetime: 3 * time.Minute, deploysMax: 6},
		"frequent deploys":    {err: errHandler, costly: true, lifetime: 14 * time.Second, deploysMax: 90},
		"inbox":               {err: errHandler, inbox: true, lifetime: 3 * time.Minute, deploysMax: 6},
		"short-lived workers": {err: warifu.Retryable(errHandler), lifetime: 20 * time.Second, deploysMax: 72},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				if c.inbox {
					r.useInbox()
				}
				r.cfg.RetryPeriod, r.broker.deliveryLimit = period, 200
				r.failHandlerFor("", forever, c.err)
				r.sendKeyed("k", "a")
				deploys := 0
				for ; deploys <= c.deploysMax && len(r.broker.state().dead) == 0; deploys++ {
					r.start()
					if elapse(c.lifetime); r.stop() != nil {
						r.Fatal(r.stop())
					}
				}
				if deploys < int(period/c.lifetime) || deploys > c.deploysMax {
					r.Errorf("the dead letter took %d deploys, want %d to %d", deploys, int(period/c.lifetime), c.deploysMax)
				}
				// The last run logs a dead letter instead of a failure.
				if runs := r.countLogLines("handler failed") + 1; c.costly && runs != 5 || r.countLogLines("runs alone") > 0 {
					r.Errorf("%d runs in %d deploys, want 5 if costly, and none counted as a crash", runs, deploys)
				}
			})
		})
	}
}

func TestCleanDeploysDoNotLookLikeCrashes(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.MaxAttempts, r.broker.deliveryLimit = 100, 100
		r.failHandlerFor("", forever, errHandler)
		r.send("a")
		for range 5 {
			r.start()
			if elapse(40 * time.Second); r.stop() != nil {
				r.Fatal(r.stop())
			}
		}
		if r.countLogLines("handler failed") < 5 || r.countLogLines("runs alone") > 0 {
			r.Errorf("log = %q, want at least 5 failures and no isolated run", r.logLines)
		}
	})
}

func TestFailedRetryMarkerIsLogged(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.failHandlerFor("", forever, errHandler)
		r.sendKeyed("k", "a")
		r.start()
		elapse(time.Second)
		defer r.server.StoreOutage().End()
		if elapse(30 * time.Second); r.countLogLines("retry marker was not recorded", "event_id=a") == 0 {
			r.Errorf("log = %q, want a line about the unrecorded retry marker", r.logLines)
		}
	})
}

// The two workers retry for 3 + 14 minutes of the 20. The handler recovers 75 minutes after the start.
func TestTimeWithoutAWorkerDoesNotUseUpThePeriod(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.RetryPeriod, r.broker.deliveryLimit = 20*time.Minute, 100
		r.failHandlerFor("", 75*time.Minute, warifu.Retryable(errHandler))
		r.sendKeyed("k", "a")
		r.start()
		if elapse(3 * time.Minute); r.stop() != nil {
			r.Fatal(r.stop())
		}
		elapse(time.Hour)
		r.start()
		elapse(14 * time.Minute)
		r.wantEffects("a")
	})
}
