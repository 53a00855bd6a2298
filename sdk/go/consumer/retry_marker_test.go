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

// useInbox replaces the service handler by an inbox on SQLite.
func (r *rig) useInbox() {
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

func TestDeploysDoNotRestartThePeriodOfAnOrderedMessage(t *testing.T) {
	for name, c := range map[string]struct {
		err   error
		inbox bool
	}{
		"no effect": {err: warifu.Retryable(errHandler)}, "unknown outcome": {err: errHandler}, "inbox": {err: errHandler, inbox: true},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				if c.inbox {
					r.useInbox()
				}
				r.cfg.RetryPeriod, r.broker.limit = 12*time.Minute, 100
				r.failing("", forever, c.err)
				r.sendKeyed("k", "a")
				deploys := 0
				for ; deploys < 12 && len(r.broker.state().dead) == 0; deploys++ {
					r.start()
					if elapse(3 * time.Minute); r.stop() != nil {
						r.Fatal(r.stop())
					}
				}
				if deploys < 4 || deploys > 8 {
					r.Errorf("the dead letter took %d deploys", deploys)
				}
			})
		})
	}
}

func TestTimeWithoutAWorkerDoesNotUseUpThePeriod(t *testing.T) {
	run(t, func(r *rig) {
		r.cfg.RetryPeriod, r.broker.limit = 20*time.Minute, 100
		r.failing("", 75*time.Minute, warifu.Retryable(errHandler))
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
