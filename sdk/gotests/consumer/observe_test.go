package consumer_test

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// useObserveMode makes every handler run, and only reports each run to the server.
func (r *loopTest) useObserveMode(opts ...warifu.Option) {
	r.client = r.server.Client(append(opts, warifu.WithObserve(true), warifu.WithLogger(r.cfg.Logger))...)
	r.cfg.Handler = consumer.Service(r.client, r.handle)
}

func TestObservingRunsEveryMessage(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.useObserveMode()
		r.cfg.Digests = func(m *consumer.Message) ([]warifu.Digest, error) {
			switch m.ID {
			case "panics":
				panic("no digest")
			case "unavailable":
				return nil, consumer.Unavailable(errors.New("no schema"))
			}
			return nil, nil
		}
		r.send("a", "a", "", "", "", "", "panics", "unavailable")
		r.start()
		elapse(time.Second)
		r.wantEffects("", "", "", "", "a", "a", "panics", "unavailable")
		r.wantDeliveredAckedReleased(8, 8, 0)
		// The 4 messages without an ID and the 2 without a digest are unusable. Those 2 and "a" are recorded.
		if got := r.client.Observed(); got != (warifu.ObserveStats{Recorded: 3, Duplicates: 1, Unusable: 6}) || r.countLogLines("unusable") != 1 {
			r.Errorf("stats = %+v with %d warnings, want 3 recorded, 1 duplicate, 6 unusable and 1 warning", got, r.countLogLines("unusable"))
		}
	})
}

func TestObservingStartsWithoutWarifu(t *testing.T) {
	for name, fault := range map[string]func(*loopTest){
		"hung": func(r *loopTest) {
			r.useObserveMode()
			r.server.Slow(0, time.Hour, warifutest.CallPolicy, warifutest.CallClaim)
		},
		"bad key": func(r *loopTest) { r.useObserveMode(warifu.WithAPIKey("wrong")) },
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				fault(r)
				r.send("a", "b")
				r.start()
				elapse(2 * time.Second)
				r.wantDeliveredAckedReleased(2, 2, 0)
			})
		})
	}
}

// Without observe mode, Hold would block an event whose run ended with an unknown outcome.
func TestObservingRetriesAFailedHandlerWithoutDoubt(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.server.Consumer("orders", warifutest.Policy{Hold: true})
		r.useObserveMode()
		r.failHandlerFor("", time.Second, errHandler)
		r.send("a", "")
		r.start()
		elapse(10 * time.Minute)
		r.wantEffects("", "a")
		r.wantDeadLetterCount(0)
	})
}

func TestObservedBatchSendsItsReportsBeforeItReturns(t *testing.T) {
	runFunctionInstance(t, warifutest.Policy{}, func(f *functionInstance) {
		client := f.link.Client(warifu.WithObserve(true), warifu.WithLogger(slog.New(slog.DiscardHandler)))
		f.cfg.Handler, f.cfg.Concurrency = consumer.Service(client, f.handle), 1
		f.link.Slow(1, 300*time.Millisecond)
		// A success, its duplicate, a message without an ID, and a failure.
		f.invoke("a a / b/fail", nil, nil, nil, errBatchHandler)
		f.wantEffects("a", "a", "")
		if got := client.Observed(); got != (warifu.ObserveStats{Recorded: 1, Duplicates: 1, Unusable: 1}) {
			t.Errorf("stats = %+v, want 1 recorded, 1 duplicate and 1 unusable before the process is frozen", got)
		}
	})
}
