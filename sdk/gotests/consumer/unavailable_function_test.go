package consumer_test

import (
	"context"
	"slices"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// downFor returns a function that reports an outage until d has passed.
func downFor(d time.Duration) func() error {
	end := time.Now().Add(d)
	return func() error {
		if time.Now().Before(end) {
			return consumer.Unavailable(errHandler)
		}
		return nil
	}
}

// panicOn reports an outage from a function that cannot return an error.
func panicOn(err error) {
	if err != nil {
		panic(err)
	}
}

// configuredFunctions installs each user-supplied function of Config, so that it fails when down does.
var configuredFunctions = map[string]func(c *consumer.Config, down func() error){
	"ID": func(c *consumer.Config, down func() error) {
		c.ID = func(m *consumer.Message) (string, error) { return m.ID, down() }
	},
	"Digests": func(c *consumer.Config, down func() error) {
		c.Digests = func(*consumer.Message) ([]warifu.Digest, error) { return nil, down() }
	},
	"Time": func(c *consumer.Config, down func() error) {
		c.Time = func(*consumer.Message) (time.Time, error) { return time.Time{}, down() }
	},
	"Skip": func(c *consumer.Config, down func() error) {
		c.Skip = func(*consumer.Message) bool { panicOn(down()); return false }
	},
	"OrderKey": func(c *consumer.Config, down func() error) {
		c.OrderKey = func(m *consumer.Message) string { panicOn(down()); return m.Key }
	},
}

func TestUnavailableFunctionPausesTheLoop(t *testing.T) {
	for name, configure := range configuredFunctions {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				configure(&r.cfg, downFor(2*time.Minute))
				r.sendKeyed("k", numberedIDs("e", 150)...)
				r.start()
				elapse(time.Minute)
				if s := r.consumer.Stats(); s.Received > 40 || s.Paused == 0 || r.countLogLines("fetching paused") != 1 {
					r.Errorf("stats %+v, log %q; want at most 40 received and one pause", s, r.logLines)
				}
				r.wantEffects()
				elapse(70 * time.Second)
				r.wantDeliveredAckedReleased(150, 150, 0)
				if got := r.effectsInOrder(); !slices.Equal(got, numberedIDs("e", 150)) {
					r.Errorf("order = %v, want the order sent", got)
				}
			})
		})
	}
}

func TestNoMessageOvertakesOneWhoseKeyIsUnavailable(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		down := downFor(time.Minute)
		r.cfg.OrderKey = func(m *consumer.Message) string {
			if m.ID == "a" {
				panicOn(down())
			}
			return "k"
		}
		r.send("a", "b", "c")
		r.start()
		elapse(70 * time.Second)
		if got := r.effectsInOrder(); !slices.Equal(got, []string{"a", "b", "c"}) {
			r.Errorf("order = %v, want a, b, c", got)
		}
	})
}

func TestFunctionUnavailableForOneMessageDelaysNoOthers(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.pollTime = time.Second
		r.cfg.ID = func(m *consumer.Message) (string, error) {
			if m.ID == "unknown schema" {
				return "", consumer.Unavailable(errHandler)
			}
			return m.ID, nil
		}
		r.send("unknown schema")
		r.start()
		elapse(time.Minute)
		r.send(numberedIDs("e", 50)...)
		elapse(20 * time.Second)
		r.wantEffects(numberedIDs("e", 50)...)
		r.wantDeadLetterCount(0)
	})
}

func TestRestartsWhileAFunctionIsUnavailableLoseNothing(t *testing.T) {
	for name, configure := range configuredFunctions {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.broker.deliveryLimit = 3
				configure(&r.cfg, downFor(time.Minute))
				r.send("a", "b")
				for range 8 {
					r.start()
					elapse(10 * time.Second)
					if err := r.stop(); err != nil {
						r.Fatal(err)
					}
				}
				r.wantEffects("a", "b")
				r.wantDeadLetterCount(0)
			})
		})
	}
}

// A crash leaves "a" in doubt. The recovery lookup, which checks for its effect, is down for 2 minutes.
func TestUnavailableLookupKeepsTheMessageInOrder(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.server.Consumer("orders", warifutest.Policy{Hold: true})
		r.simulateCrashes(1, "a")
		down := downFor(2 * time.Minute)
		r.cfg.Handler = consumer.Service(r.client, r.handle, consumer.WithRecovery(0,
			func(context.Context, *consumer.Message, warifu.Doubt) (warifu.Completion, bool, error) {
				return warifu.Completion{}, false, down()
			}))
		r.sendKeyed("k", "a", "b")
		r.start()
		elapse(190 * time.Second)
		r.wantDeliveredAckedReleased(2, 2, 0)
		if got := r.effectsInOrder(); !slices.Equal(got, []string{"a", "b"}) {
			r.Errorf("order = %v, want a, b", got)
		}
	})
}

func TestBatchLeavesMessagesWhileAFunctionIsUnavailable(t *testing.T) {
	for name, configure := range configuredFunctions {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runFunctionInstance(t, warifutest.Policy{}, func(f *functionInstance) {
				c := consumer.Config{ID: f.cfg.ID}
				configure(&c, downFor(forever))
				f.cfg.ID, f.cfg.Digests, f.cfg.Time, f.cfg.Skip, f.cfg.OrderKey = c.ID, c.Digests, c.Time, c.Skip, c.OrderKey
				f.invoke("a b", errHandler, errAny)
				f.wantEffects()
			})
		})
	}
}

// The message was parked (copied to a retry queue) before its ID could be read. An earlier delivery may
// have run under the original's sequence number, which the copy has lost.
func TestCopyParkedWithoutItsBrokerAssignedIDDoesNotRun(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.ID = func(m *consumer.Message) (string, error) { return m.Raw.(string), nil }
		m := consumer.Message{ID: "a", Raw: "sequence of the copy", Headers: map[string]string{
			consumer.HeaderReason: string(consumer.ReasonDeliveryLimit), consumer.HeaderIdentity: "id=&due=1", consumer.HeaderRetryAt: "1",
		}}
		r.broker.parking <- m
		r.start()
		elapse(time.Second)
		r.wantEffects()
		r.wantAllAckedWithDeadLetters(consumer.ReasonNoID)
		r.broker.parking <- m // the acknowledgement was lost
		elapse(3 * time.Minute)
		r.wantEffects()
		r.wantAllAckedWithDeadLetters(consumer.ReasonNoID, consumer.ReasonNoID)
	})
}
