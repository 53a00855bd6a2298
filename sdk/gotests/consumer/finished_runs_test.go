package consumer_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/digest"
)

// A run that loses its lease cannot store its completion. The worker keeps the result for a while,
// and stores it when it next gets a grant, instead of running the handler again.

// outlastLease makes the first run take two seconds, during which a clock step ends its lease.
func (r *loopTest) outlastLease(err error) *atomic.Int32 {
	var runs atomic.Int32
	r.cfg.Handler = consumer.Service(r.client, func(context.Context, *consumer.Message, warifu.Grant) (warifu.Completion, error) {
		if runs.Add(1) > 1 {
			return warifu.Completion{Body: []byte("second")}, nil
		}
		time.Sleep(2 * time.Second)
		return warifu.Completion{Body: []byte("first")}, err
	})
	r.send("a")
	r.start()
	elapse(time.Second)
	r.server.Clock.Advance(time.Minute)
	return &runs
}

func TestWorkerDoesNotRepeatARunThatItHasFinished(t *testing.T) {
	duplicate := func(r *loopTest) { r.send("a") }
	elsewhere := func(r *loopTest) { r.claimElsewhere("a") }
	for name, c := range map[string]struct {
		takeOver func(*loopTest)
		err      error // the result of the first run
		runs     int32
		body     string // the expected stored result
	}{
		"a duplicate took over":    {duplicate, nil, 1, "first"},
		"another worker took over": {elsewhere, nil, 1, "first"},
		"rejected":                 {elsewhere, warifu.Reject(warifu.Completion{Body: []byte("no")}), 1, "no"},
		"failed":                   {duplicate, errHandler, 2, "second"},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				runs := r.outlastLease(c.err)
				c.takeOver(r)
				elapse(2 * time.Minute)
				record, s := r.server.Lookup("orders", "a"), r.broker.state()
				if runs.Load() != c.runs || string(record.Stored.Body) != c.body || s.acked != s.delivered {
					r.Errorf("%d runs, %d of %d acknowledged, record %+v; want %d runs, all acknowledged, and body %q", runs.Load(), s.acked, s.delivered, record, c.runs, c.body)
				}
			})
		})
	}
}

// An operator forgets an event so that it runs again. The kept result must not prevent that.
func TestForgottenEventRunsAgainAfterAFinishedRun(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		runs := r.outlastLease(nil)
		r.claimElsewhere("a")
		if elapse(5 * time.Second); r.stop() != nil {
			r.Fatal(r.stop())
		}
		elapse(time.Minute)
		r.recordCompleted("a")
		r.server.Forget("orders", "a")
		r.send("a")
		r.start()
		elapse(time.Minute)
		if got := runs.Load(); got != 2 {
			r.Errorf("%d runs, want 2", got)
		}
	})
}

func TestKeptResultOfAFinishedRunExpires(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.parksElsewhere = true // the result does not return in a copy of the message
		runs := r.outlastLease(nil)
		r.claimElsewhere("a")
		if elapse(5 * time.Second); r.stop() != nil {
			r.Fatal(r.stop())
		}
		elapse(11 * time.Minute)
		r.send("a")
		r.start()
		if elapse(time.Minute); runs.Load() != 2 {
			r.Errorf("%d runs, want 2", runs.Load())
		}
	})
}

func TestFinishedRunIsNotUsedForOtherContent(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.parksElsewhere = true
		runs := r.outlastLease(nil)
		r.claimElsewhere("a")
		if elapse(5 * time.Second); r.stop() != nil {
			r.Fatal(r.stop())
		}
		elapse(time.Minute)
		r.recordCompleted("a")
		r.server.Forget("orders", "a")
		other := []byte("other")
		if _, err := r.client.Claim(r.Context(), warifu.Event{Consumer: "orders", ID: "a", Digests: []warifu.Digest{digest.Raw(other)}}); err != nil {
			r.Fatal(err)
		}
		r.broker.source <- consumer.Message{ID: "a", Body: other}
		r.start()
		if elapse(time.Minute); runs.Load() != 2 {
			r.Errorf("%d runs, want 2", runs.Load())
		}
	})
}
