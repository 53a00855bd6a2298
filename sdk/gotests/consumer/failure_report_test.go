package consumer_test

import (
	"context"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// A grant that ends without a report counts as a crash, so the report of a failure must reach the record.

// failInOutage runs "a" on a worker that loses Warifu before the run fails with err.
func (r *loopTest) failInOutage(err error) (*warifu.Client, *warifutest.Fault) {
	link := r.server.NewLink()
	client := link.Client()
	r.cfg.Handler = consumer.Service(client, func(context.Context, *consumer.Message, warifu.Grant) (warifu.Completion, error) {
		time.Sleep(2 * time.Second)
		return warifu.Completion{}, err
	})
	r.sendRedelivered("a")
	r.start()
	elapse(1500 * time.Millisecond) // after a crash, the run starts a second later
	outage := link.Unavailable(1 << 30)
	elapse(10 * time.Second)
	r.cfg.Handler = consumer.Service(r.client, r.handle)
	return client, outage
}

func TestReportThatAParkedCopyCarriesIsNoCrash(t *testing.T) {
	for name, c := range map[string]struct {
		err             error
		hold, duplicate bool
		want            warifu.State
	}{
		"no effect":                       {err: warifu.Retryable(errHandler), want: warifu.StateCompleted},
		"unknown outcome":                 {err: errHandler, want: warifu.StateCompleted},
		"unavailable":                     {err: consumer.Unavailable(errHandler), want: warifu.StateCompleted},
		"a duplicate comes first":         {err: errHandler, duplicate: true, want: warifu.StateCompleted},
		"no effect, under hold":           {err: warifu.Retryable(errHandler), hold: true, want: warifu.StateCompleted},
		"unknown outcome, under hold":     {err: errHandler, hold: true, want: warifu.StateInDoubt},
		"a duplicate is first under hold": {err: warifu.Retryable(errHandler), hold: true, duplicate: true, want: warifu.StateCompleted},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.useNewServer(closeMayFail{r.T})
				if !c.hold {
					r.simulateCrashes(2, "a") // one more would park it for an hour
				}
				r.server.Consumer("orders", warifutest.Policy{Hold: c.hold})
				client, _ := r.failInOutage(c.err)
				if err := r.stop(); err != nil {
					r.Fatal(err)
				}
				_ = client.Close() // fails, because the report is unsent
				elapse(time.Minute)
				carrier := await(r, r.broker.parking)
				if r.start(); c.duplicate {
					r.send("a")
					elapse(500 * time.Millisecond)
				}
				r.broker.parking <- carrier
				elapse(5 * time.Minute)
				if got := r.server.Lookup("orders", "a").State; got != c.want || r.countLogLines("reason=CRASHED") > 0 {
					r.Errorf("the event is %v, log %q; want it %v and no crash", got, r.logLines, c.want)
				}
			})
		})
	}
}

// The message has been dead-lettered, so only the client still has the report.
func TestClientResendsTheReportOfAMessageThatIsGone(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.server.Consumer("orders", warifutest.Policy{Hold: true})
		_, outage := r.failInOutage(consumer.Permanent(errHandler))
		elapse(time.Minute)
		r.wantDeadLetterCount(1)
		outage.End()
		elapse(time.Minute)
		if got := r.server.Lookup("orders", "a").State; got != warifu.StateReleased {
			r.Errorf("the event is %v, want it released", got)
		}
	})
}

func TestLostReportsAndRepliesChangeNoCount(t *testing.T) {
	for name, fault := range map[string]func(*warifutest.Link, int, ...warifutest.Call) *warifutest.Fault{
		"reports": (*warifutest.Link).Unavailable, "replies": (*warifutest.Link).LoseReplies,
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.cfg.MaxAttempts = 5
				runs := r.failureTimes(errHandler)
				lost := fault(r.server.Link, 1<<30, warifutest.CallRelease)
				r.send("a")
				r.start()
				elapse(2 * time.Minute)
				lost.End()
				elapse(5 * time.Minute)
				r.wantAllAckedWithDeadLetters(consumer.ReasonHandlerFailed)
				if len(runs()) != 5 || lost.Hits() == 0 || r.countLogLines("runs alone") > 0 {
					r.Errorf("runs at %v, log %q; want 5 and no crash", runs(), r.logLines)
				}
			})
		})
	}
}
