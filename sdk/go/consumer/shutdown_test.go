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

func TestShutdownDuringAnOutageHasOneDeadline(t *testing.T) {
	for name, c := range map[string]struct {
		work           time.Duration
		silent, broker bool
	}{
		"store down":             {work: 2 * time.Second},
		"handlers end late":      {work: 27 * time.Second},
		"server silent":          {work: 20 * time.Second, silent: true},
		"server and broker hang": {work: 27 * time.Second, silent: true, broker: true},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.connect(closeMayFail{r.T})
				r.server.Consumer("orders", warifutest.Policy{Hold: true, Lease: time.Minute})
				r.before = func(context.Context, *consumer.Message) error { time.Sleep(c.work); return nil }
				r.broker.releaseHangs, r.broker.forwardErr = c.broker, errHandler
				r.send("a", "it's b")
				r.start()
				elapse(time.Second)
				if c.silent {
					defer r.server.Slow(1<<30, forever).End()
				} else {
					defer r.server.StoreOutage().End()
				}
				began := time.Now()
				if err := r.stop(); err != nil {
					r.Error(err)
				}
				left, ok := errors.AsType[*warifu.UnrecordedError](r.client.Close())
				if took := time.Since(began); !ok || len(left.Grants) != 2 || took >= 30*time.Second {
					r.Errorf("Close = %v after %s", left, took)
				}
				elapse(5 * time.Second) // for the requests that Close has left
				if r.logged("ERROR", "warifu claims resolve --unfinished", "shutdown' orders a") != 1 || r.logged("ERROR", "warifu claims resolve", `shutdown' orders 'it'\\''s b'`) != 1 {
					r.Errorf("log = %q", r.lines)
				}
			})
		})
	}
}

func TestShutdownRecordsCompletionsIfTheOutageEndsInTime(t *testing.T) {
	run(t, func(r *rig) {
		r.before = func(context.Context, *consumer.Message) error { time.Sleep(2 * time.Second); return nil }
		r.send("a")
		r.start()
		elapse(time.Second)
		time.AfterFunc(20*time.Second, r.server.StoreOutage().End)
		if err := errors.Join(r.stop(), r.client.Close()); err != nil || r.logged("ERROR") > 0 {
			r.Errorf("%v; log %q", err, r.lines)
		}
		r.wantBroker(1, 1, 0)
	})
}

func TestShutdownNamesInterruptedEvents(t *testing.T) {
	for name, hide := range map[string]bool{"shown": false, "hidden": true} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.cfg.HideEventIDs = hide
				r.hanging(false)
				r.send("hung-secret")
				r.start()
				elapse(time.Second)
				if err := r.stop(); err != nil || r.logged("ERROR", "warifu claims explain --consumer=orders ") != 1 || (r.logged("secret") == 0) != hide {
					r.Errorf("%v; log %q", err, r.lines)
				}
			})
		})
	}
}

func TestHandlerThatOutlastsDrainTimeoutCausesAWarning(t *testing.T) {
	for work, want := range map[time.Duration]int{24 * time.Second: 0, 45 * time.Second: 1} {
		t.Run(work.String(), func(t *testing.T) {
			run(t, func(r *rig) {
				r.before = func(context.Context, *consumer.Message) error { time.Sleep(work); return nil }
				r.send(numbered("e", 40)...)
				r.start()
				for _, d := range []time.Duration{27 * time.Second, 2 * time.Minute} {
					if elapse(d); r.logged("WARN", "DrainTimeout", "terminationGracePeriodSeconds") != want {
						r.Fatalf("log = %q", r.lines)
					}
				}
			})
		})
	}
}

func TestHungFunctionIsLoggedAndDoesNotBlockTheShutdown(t *testing.T) {
	for name, configure := range configuredFunctions {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				configure(&r.cfg, func() error { <-r.Context().Done(); return nil })
				r.send("a")
				r.start()
				elapse(40 * time.Second)
				began := time.Now()
				if r.logged("WARN") != 1 {
					r.Errorf("log = %q", r.lines)
				}
				if err := r.stop(); err != nil || time.Since(began) >= 30*time.Second {
					r.Errorf("stopped after %s: %v", time.Since(began), err)
				}
			})
		})
	}
}

func TestHandlerTimeoutDoesNotProlongAShutdown(t *testing.T) {
	run(t, func(r *rig) {
		r.cfg.HandlerTimeout = 28500 * time.Millisecond // it ends while the cancelled handler has its grace
		r.before = func(context.Context, *consumer.Message) error { time.Sleep(time.Minute); return nil }
		r.send("hung")
		r.start()
		elapse(time.Second)
		if err := r.stop(); err != nil {
			r.Fatal(err)
		}
		r.wantBroker(1, 0, 1)
	})
}
