package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.opentelemetry.io/otel/trace"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/digest"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// The loop holds a message until its event has an outcome. To park a message is to move it to a retry
// queue. The handler runs beforeEffect, and then has its effect, which wantEffects checks.

var errHandler = errors.New("handler\nfailed")

// claimElsewhere takes the event's lease as another worker would.
func (r *loopTest) claimElsewhere(id string) {
	r.Helper()
	e := warifu.Event{Consumer: "orders", ID: id, Digests: []warifu.Digest{digest.Raw(nil)}}
	if c, err := r.client.Claim(r.Context(), e); err != nil || c.Decision != warifu.Granted {
		r.Fatalf("claim = %v, %v; want Granted", c.Decision, err)
	}
}

func TestDuplicatesRunOnce(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.send("a", "a", "b", "a")
		r.start()
		elapse(time.Second)
		r.wantEffects("a", "b")
		r.wantDeliveredAckedReleased(4, 4, 0)
		if got, want := r.consumer.Stats(), (consumer.Stats{Received: 4, Applied: 2, Duplicates: 2}); got != want {
			r.Errorf("stats = %+v, want %+v", got, want)
		}
	})
}

func TestOutageStopsFetchingAndSpendsNoDeliveries(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.MaxAttempts = 1
		r.start()
		elapse(time.Second)
		outage := r.server.StoreOutage()
		for _, id := range []string{"a", "b", "c", "d", "e"} {
			r.send(id)
			elapse(20 * time.Second)
		}
		r.wantDeliveredAckedReleased(2, 0, 0) // the second fetch was already open
		if got := r.consumer.Stats().Paused; got != 2 {
			r.Errorf("paused = %d, want 2", got)
		}
		outage.End()
		elapse(time.Minute)
		r.wantEffects("a", "b", "c", "d", "e")
		r.wantDeliveredAckedReleased(5, 5, 0)
	})
}

func TestFetchingResumesWhileALongHandlerRuns(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.beforeEffect = func(context.Context, *consumer.Message) error { time.Sleep(5 * time.Minute); return nil }
		r.start()
		elapse(time.Second)
		outage := r.server.StoreOutage()
		r.send("a")
		elapse(10 * time.Second)
		outage.End()
		r.send("b", "c")
		elapse(time.Minute)
		r.wantDeliveredAckedReleased(3, 0, 0)
	})
}

func TestStartDuringOutageFetchesNothing(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		outage := r.server.Unavailable(1<<30, warifutest.CallPolicy, warifutest.CallClaim)
		r.send("a")
		r.start()
		elapse(time.Minute)
		r.wantDeliveredAckedReleased(0, 0, 0)
		outage.End()
		elapse(2 * time.Minute)
		r.wantDeliveredAckedReleased(1, 1, 0)
	})
}

func TestOutageAfterTheEffectDoesNotRepeatIt(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		outages := make(chan *warifutest.Fault, 2)
		r.beforeEffect = func(context.Context, *consumer.Message) error { outages <- r.server.StoreOutage(); return nil }
		r.send("a")
		r.start()
		elapse(2 * time.Minute)
		r.wantDeliveredAckedReleased(1, 0, 0)
		(<-outages).End()
		elapse(time.Minute)
		r.wantEffects("a")
		r.wantDeliveredAckedReleased(1, 1, 0)
	})
}

func TestLostLeaseIsNoHandlerFailure(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.MaxAttempts = 1
		var interrupted atomic.Bool
		r.beforeEffect = func(ctx context.Context, _ *consumer.Message) error {
			if interrupted.Swap(true) {
				return nil
			}
			defer r.server.StoreOutage().End()
			<-ctx.Done()
			return ctx.Err()
		}
		r.send("a")
		r.start()
		elapse(2 * time.Minute)
		r.wantEffects("a")
		r.wantDeliveredAckedReleased(1, 1, 0)
	})
}

func TestInProgressWaitsInPlaceAndKeepsOrder(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.claimElsewhere("a1") // its lease lasts for 30s
		r.sendKeyed("a", "a1", "a2", "a3")
		r.sendKeyed("b", "b1")
		r.start()
		elapse(20 * time.Second)
		r.wantEffects("b1")
		elapse(20 * time.Second)
		if got := r.effectsInOrder(); !slices.Equal(got, []string{"b1", "a1", "a2", "a3"}) {
			r.Errorf("order = %v, want b1, then a1 to a3 in order", got)
		}
		r.wantDeliveredAckedReleased(4, 4, 0)
	})
}

func TestConcurrencyIsBounded(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.Concurrency = 3
		r.beforeEffect = func(context.Context, *consumer.Message) error { time.Sleep(10 * time.Second); return nil }
		r.send("a", "b", "c", "d", "e")
		r.broker.parking <- consumer.Message{ID: "parked"}
		r.start()
		elapse(time.Second)
		// The loop fetches 3 messages from the source, and the parked one from its own queue.
		r.wantDeliveredAckedReleased(4, 0, 0)
		elapse(10 * time.Second)
		if got := r.effectsInOrder(); len(got) != 3 {
			r.Errorf("effects of the first round = %v, want 3", got)
		}
	})
}

func TestHandlerFailuresEndInADeadLetter(t *testing.T) {
	for name, c := range map[string]struct {
		fail func() error
		runs int32
	}{
		"retryable":                {func() error { return warifu.Retryable(errHandler) }, 3},
		"plain":                    {func() error { return errHandler }, 3},
		"panic":                    {func() error { panic(errHandler) }, 3},
		"permanent":                {func() error { return consumer.Permanent(errHandler) }, 1},
		"another event's decision": {func() error { return fmt.Errorf("%w: %w", errHandler, warifu.ErrInDoubt) }, 3},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				var runs atomic.Int32
				r.cfg.MaxAttempts = 3
				r.beforeEffect = func(context.Context, *consumer.Message) error { runs.Add(1); return c.fail() }
				r.send("a")
				r.start()
				elapse(400 * time.Millisecond)
				if got := runs.Load(); got != 1 {
					r.Errorf("%d runs before the first backoff ended, want 1", got)
				}
				elapse(2 * time.Minute)
				r.wantDeliveredAckedReleased(1, 1, 0, consumer.ReasonHandlerFailed)
				text := r.broker.state().dead[0].Header(consumer.HeaderError)
				if runs.Load() != c.runs || !strings.Contains(text, "handler failed") || len(text) > 1024 {
					r.Errorf("%d runs, want %d; error header %q, want the error on one line within 1024 bytes", runs.Load(), c.runs, text)
				}
			})
		})
	}
}

func TestRejectionIsAcknowledged(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.beforeEffect = func(context.Context, *consumer.Message) error { return warifu.Reject(warifu.Completion{}) }
		r.send("a", "a")
		r.start()
		elapse(time.Second)
		r.wantDeliveredAckedReleased(2, 2, 0)
	})
}

// Under Hold, an expired lease puts its event in doubt. The loop checks it again every minute.
func TestEventInDoubtIsParkedUntilItIsResolved(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.Concurrency = 1
		r.server.Consumer("orders", warifutest.Policy{Hold: true})
		r.beforeEffect = func(_ context.Context, m *consumer.Message) error {
			if m.Topic != "orders" {
				r.Errorf("topic = %q, want the original topic on a parked copy too", m.Topic)
			}
			return nil
		}
		r.claimElsewhere("done")
		r.claimElsewhere("retry")
		elapse(time.Minute)
		r.send("done", "retry", "other")
		r.start()
		elapse(150 * time.Second)
		r.wantEffects("other")
		// The source delivers 3 messages, and each of the 2 parked ones returns up to 3 times.
		if s := r.broker.state(); s.delivered > 3+2*3 || r.consumer.Stats().Parked != 2 {
			r.Errorf("%d deliveries in three parking rounds with stats %+v, want at most 9 and 2 parked", s.delivered, r.consumer.Stats())
		}
		r.server.ResolveDone("orders", "done", warifu.Completion{})
		r.server.ResolveRetry("orders", "retry")
		elapse(time.Minute)
		r.wantEffects("other", "retry")
		n := r.broker.state().delivered
		r.wantDeliveredAckedReleased(n, n, 0)
	})
}

func TestBadMessagesAreDeadLettered(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.Time = func(m *consumer.Message) (time.Time, error) {
			if m.ID == "bad time" {
				return time.Time{}, errHandler
			}
			return time.Now().Add(map[string]time.Duration{"old": -100 * time.Hour, "future": time.Hour}[m.ID]), nil
		}
		// The first three have no usable ID. "bad time" and "future" are invalid. The second "a" is a mismatch.
		r.send("", "\xff", strings.Repeat("x", 513), "bad time", "a", "old", "future")
		r.start()
		elapse(time.Second)
		r.broker.source <- consumer.Message{ID: "a", Body: []byte("different")}
		elapse(time.Second)
		r.wantEffects("a")
		r.wantDeliveredAckedReleased(8, 8, 0, "INVALID", "INVALID", "MISMATCH", "NO_ID", "NO_ID", "NO_ID", "TOO_OLD")
	})
}

func TestOriginalStaysUntilTheCopyIsConfirmed(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.forwardErr = errHandler
		r.send("")
		r.start()
		elapse(time.Minute)
		r.wantDeliveredAckedReleased(1, 0, 0)
		r.broker.update(func(s *brokerState) { s.forwardErr = nil })
		elapse(time.Minute)
		r.wantDeliveredAckedReleased(1, 1, 0, consumer.ReasonNoID)
	})
}

// Many messages in a row without an ID suggest a wrong ID function. The loop then stops with a
// configuration error, rather than dead-letter them all.
func TestManyMissingIDsInARowStopTheLoop(t *testing.T) {
	t.Run("all at start", func(t *testing.T) {
		runLoopTest(t, func(r *loopTest) {
			r.send(make([]string, 50)...)
			r.start()
			elapse(time.Minute)
			r.wantConfigError()
			n := r.broker.state().delivered
			r.wantDeliveredAckedReleased(n, 0, n)
		})
	})
	t.Run("all from some point", func(t *testing.T) {
		runLoopTest(t, func(r *loopTest) {
			r.cfg.Concurrency = 1
			r.send("a")
			r.send(make([]string, 500)...)
			r.start()
			elapse(time.Minute)
			r.wantConfigError()
			// The loop dead-letters 99. At the 100th in a row, it stops and releases that message.
			r.wantDeliveredAckedReleased(101, 100, 1, slices.Repeat([]consumer.Reason{consumer.ReasonNoID}, 99)...)
		})
	})
	t.Run("tombstones do not count", func(t *testing.T) {
		runLoopTest(t, func(r *loopTest) {
			r.cfg.Concurrency = 1
			for range 150 {
				r.broker.source <- consumer.Message{Topic: "orders", Tombstone: true}
			}
			r.send("", "a")
			r.start()
			elapse(time.Minute)
			r.wantEffects("a")
			r.wantDeliveredAckedReleased(152, 152, 0, slices.Repeat([]consumer.Reason{consumer.ReasonNoID}, 151)...)
		})
	})
	t.Run("no limit", func(t *testing.T) {
		runLoopTest(t, func(r *loopTest) {
			r.cfg.MaxMissingIDs = -1
			r.send(make([]string, 200)...)
			r.start()
			elapse(time.Second)
			r.wantDeliveredAckedReleased(200, 200, 0, slices.Repeat([]consumer.Reason{consumer.ReasonNoID}, 200)...)
		})
	})
}

func TestConfigurationErrorsLoseNothing(t *testing.T) {
	for name, misconfigure := range map[string]func(*loopTest){
		"event time required": func(r *loopTest) { r.server.Consumer("orders", warifutest.Policy{EventTimeRequired: true}) },
		"invalid lease": func(r *loopTest) {
			r.cfg.Handler = consumer.Service(r.client, r.handle, warifu.WithLease(time.Millisecond))
		},
		"invalid pointer": func(r *loopTest) { r.cfg.ID = consumer.JSONField("id") },
		"wrong API key": func(r *loopTest) {
			r.cfg.Handler = consumer.Service(r.server.Client(warifu.WithAPIKey("wrong")), r.handle)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				misconfigure(r)
				r.send("a")
				r.start()
				elapse(time.Second)
				r.wantConfigError()
				n := r.broker.state().delivered
				r.wantDeliveredAckedReleased(n, 0, n)
			})
		})
	}
}

func TestShutdownFinishesRunningHandlersAndReleasesTheRest(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.MaxAttempts = 1
		r.beforeEffect = func(ctx context.Context, m *consumer.Message) error {
			if m.ID == "stuck" {
				<-ctx.Done()
			}
			time.Sleep(10 * time.Second)
			return ctx.Err()
		}
		r.claimElsewhere("waiting")
		r.sendKeyed("k", "waiting", "queued")
		r.send("running", "stuck")
		r.start()
		elapse(time.Second)
		if err := r.stop(); err != nil {
			r.Fatal(err)
		}
		r.wantEffects("running")
		// Only "running" finishes and is acknowledged.
		r.wantDeliveredAckedReleased(4, 1, 3)
	})
}

func TestAcknowledgementWaitsForARunningKeepAlive(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.keepAliveTime = time.Second // the first runs from 1 s to 2 s
		r.beforeEffect = func(context.Context, *consumer.Message) error { time.Sleep(1200 * time.Millisecond); return nil }
		r.send("a")
		r.start()
		elapse(1800 * time.Millisecond)
		r.wantEffects("a")
		r.wantDeliveredAckedReleased(1, 0, 0)
		elapse(time.Second)
		r.wantDeliveredAckedReleased(1, 1, 0)
	})
}

func TestWrongClockDelaysAParkedMessageByOneRoundAtMost(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		tomorrow := strconv.FormatInt(time.Now().Add(24*time.Hour).UnixMilli(), 10)
		r.broker.parking <- consumer.Message{ID: "a", Headers: map[string]string{consumer.HeaderRetryAt: tomorrow}}
		r.start()
		elapse(59 * time.Second)
		r.wantEffects()
		elapse(2 * time.Second)
		r.wantEffects("a")
	})
}

func TestRevocationStopsQueuedWork(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.revoked = make(chan struct{})
		r.beforeEffect = func(ctx context.Context, _ *consumer.Message) error { time.Sleep(10 * time.Second); return ctx.Err() }
		r.sendKeyed("k", "running", "queued")
		r.start()
		elapse(time.Second)
		close(r.broker.revoked)
		elapse(time.Minute)
		r.wantEffects("running")
		r.wantDeliveredAckedReleased(2, 0, 0)
	})
}

func TestReconnectKeepsHeldMessages(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.claimElsewhere("a")
		r.send("a")
		r.start()
		for i := range 4 {
			elapse(time.Second)
			r.broker.fetchErrors <- errHandler
			r.send(strconv.Itoa(i))
		}
		elapse(time.Minute)
		r.wantDeliveredAckedReleased(5, 5, 0)
		if got := r.consumer.Stats().Reconnects; got != 4 {
			r.Errorf("reconnects = %d, want 4", got)
		}
	})
}

func TestHandlerContinuesTheTrace(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		const traceID = "4bf92f3577b34da6a3ce929d0e0e4736"
		r.beforeEffect = func(ctx context.Context, _ *consumer.Message) error {
			if got := trace.SpanContextFromContext(ctx).TraceID().String(); got != traceID {
				r.Errorf("trace ID = %s, want %s", got, traceID)
			}
			return nil
		}
		r.broker.source <- consumer.Message{ID: "a", Headers: map[string]string{"Traceparent": "00-" + traceID + "-00f067aa0ba902b7-01"}}
		r.start()
		elapse(time.Second)
		r.wantEffects("a")
	})
}

func TestNewRejectsInvalidConfig(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		for name, change := range map[string]func(*consumer.Config){
			"name":        func(c *consumer.Config) { c.Name = "a b" },
			"broker":      func(c *consumer.Config) { c.Broker = nil },
			"ID":          func(c *consumer.Config) { c.ID = nil },
			"handler":     func(c *consumer.Config) { c.Handler = consumer.Service(nil, r.handle) },
			"concurrency": func(c *consumer.Config) { c.Concurrency = -1 },
			"park delay":  func(c *consumer.Config) { c.ParkDelay = time.Hour },
		} {
			cfg := r.cfg
			change(&cfg)
			if _, err := consumer.New(cfg); !errors.Is(err, consumer.ErrConfig) {
				r.Errorf("invalid %s: New = %v, want ErrConfig", name, err)
			}
		}
	})
}

func TestJSONFieldAcceptsOnlyUnambiguousStringsAndIntegers(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]string{
		`{"o":{"id":"a"}}`:                  "a",
		`{"o":{"id":12345678901234567890}}`: "12345678901234567890",
		`{"o":{"id":1.0}}`:                  "",
		`{"o":{"id":null}}`:                 "",
		`{"o":{"id":"\ud800"}}`:             "",
		`{"o":{"id":"a","id":"b"}}`:         "",
		`{"o":{}}`:                          "",
		`not JSON`:                          "",
	} {
		got, err := consumer.JSONField("/o/id")(&consumer.Message{Body: []byte(body)})
		if got != want || (err == nil) != (want != "") {
			t.Errorf("%s: ID %q, %v; want %q (an error if empty)", body, got, err, want)
		}
	}
}
