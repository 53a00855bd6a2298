package consumer_test

import (
	"context"
	"errors"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// closeMayFail keeps a test server from reporting the error of its client's Close.
type closeMayFail struct{ testing.TB }

func (closeMayFail) Errorf(string, ...any) {}

// Run and Close together must end within Kubernetes' default grace period of 30s. The log gives the
// command that resolves each unrecorded completion.
func TestShutdownDuringAnOutageHasOneDeadline(t *testing.T) {
	for name, c := range map[string]struct {
		work                     time.Duration
		serverHangs, brokerHangs bool
	}{
		"store down":             {work: 2 * time.Second},
		"handlers end late":      {work: 27 * time.Second},
		"server silent":          {work: 20 * time.Second, serverHangs: true},
		"server and broker hang": {work: 27 * time.Second, serverHangs: true, brokerHangs: true},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.useNewServer(closeMayFail{r.T})
				r.server.Consumer("orders", warifutest.Policy{Hold: true, Lease: time.Minute})
				r.beforeEffect = func(context.Context, *consumer.Message) error { time.Sleep(c.work); return nil }
				r.broker.releaseHangs, r.broker.forwardErr = c.brokerHangs, errHandler // no copy can carry the completions
				r.send("a", "it's b")
				r.start()
				elapse(time.Second)
				if c.serverHangs {
					defer r.server.Slow(1<<30, forever).End()
				} else {
					defer r.server.StoreOutage().End()
				}
				start := time.Now()
				if err := r.stop(); err != nil {
					r.Error(err)
				}
				left, ok := errors.AsType[*warifu.UnrecordedError](r.client.Close())
				if took := time.Since(start); !ok || len(left.Grants) != 2 || took >= 30*time.Second {
					r.Errorf("Close = %v after %s, want 2 unrecorded grants within 30s", left, took)
				}
				elapse(5 * time.Second) // for the requests that Close has left
				if r.countLogLines("ERROR", "warifu claims resolve --unfinished", "shutdown' orders a") != 1 || r.countLogLines("ERROR", "warifu claims resolve", `shutdown' orders 'it'\\''s b'`) != 1 {
					r.Errorf("log = %q, want one shell-quoted resolve command for each event", r.logLines)
				}
			})
		})
	}
}

func TestShutdownRecordsCompletionsIfTheOutageEndsInTime(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.beforeEffect = func(context.Context, *consumer.Message) error { time.Sleep(2 * time.Second); return nil }
		r.send("a")
		r.start()
		elapse(time.Second)
		time.AfterFunc(20*time.Second, r.server.StoreOutage().End)
		if err := errors.Join(r.stop(), r.client.Close()); err != nil || r.countLogLines("ERROR") > 0 {
			r.Errorf("shutdown = %v, log %q; want no error", err, r.logLines)
		}
		r.wantDeliveredAckedReleased(1, 1, 0)
	})
}

func TestShutdownNamesInterruptedEvents(t *testing.T) {
	for name, hide := range map[string]bool{"shown": false, "hidden": true} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.cfg.HideEventIDs = hide
				r.makeHandlerHang(false)
				r.send("hung-secret")
				r.start()
				elapse(time.Second)
				if err := r.stop(); err != nil || r.countLogLines("ERROR", "warifu claims explain --consumer=orders ") != 1 || (r.countLogLines("secret") == 0) != hide {
					r.Errorf("stop = %v, log %q; want one explain command, with the ID unless it is hidden", err, r.logLines)
				}
			})
		})
	}
}

func TestHandlerThatOutlastsDrainTimeoutCausesAWarning(t *testing.T) {
	// The default DrainTimeout, for which a shutdown waits for handlers, is 25s.
	for work, want := range map[time.Duration]int{24 * time.Second: 0, 45 * time.Second: 1} {
		t.Run(work.String(), func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.beforeEffect = func(context.Context, *consumer.Message) error { time.Sleep(work); return nil }
				r.send(numberedIDs("e", 40)...)
				r.start()
				for _, d := range []time.Duration{27 * time.Second, 2 * time.Minute} {
					if elapse(d); r.countLogLines("WARN", "DrainTimeout", "terminationGracePeriodSeconds") != want {
						r.Fatalf("log = %q, want %d warnings about DrainTimeout", r.logLines, want)
					}
				}
			})
		})
	}
}

func TestHungFunctionIsLoggedAndDoesNotBlockTheShutdown(t *testing.T) {
	for name, configure := range configuredFunctions {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				configure(&r.cfg, func() error { <-r.Context().Done(); return nil })
				r.send("a")
				r.start()
				elapse(40 * time.Second)
				start := time.Now()
				if r.countLogLines("WARN") != 1 {
					r.Errorf("log = %q, want 1 warning", r.logLines)
				}
				if err := r.stop(); err != nil || time.Since(start) >= 30*time.Second {
					r.Errorf("stopped after %s with %v, want a clean stop within 30s", time.Since(start), err)
				}
			})
		})
	}
}

func TestHandlerTimeoutDoesNotProlongAShutdown(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.HandlerTimeout = 28500 * time.Millisecond // expires during the canceled handler's grace period
		r.beforeEffect = func(context.Context, *consumer.Message) error { time.Sleep(time.Minute); return nil }
		r.send("hung")
		r.start()
		elapse(time.Second)
		if err := r.stop(); err != nil {
			r.Fatal(err)
		}
		r.wantDeliveredAckedReleased(1, 0, 1)
	})
}
