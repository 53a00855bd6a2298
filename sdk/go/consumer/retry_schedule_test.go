package consumer_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// failureTimes makes every run fail, and returns a function that lists when, since now.
func (r *rig) failureTimes(err error) func() []time.Duration {
	var mu sync.Mutex
	var times []time.Duration
	start := time.Now()
	r.before = func(context.Context, *consumer.Message) error {
		mu.Lock()
		defer mu.Unlock()
		times = append(times, time.Since(start))
		return err
	}
	return func() []time.Duration {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(times)
	}
}

func TestRetriesEndWithThePeriod(t *testing.T) {
	const period = 10 * time.Minute
	for name, setUp := range map[string]func(*rig){
		"parked":            func(r *rig) { r.send("a") },
		"ordered":           func(r *rig) { r.sendKeyed("k", "a") },
		"too large to park": func(r *rig) { r.broker.headerRoom = 40; r.send("a") },
		"window is shorter": func(r *rig) {
			r.cfg.RetryPeriod = 0
			r.server.Consumer("orders", warifutest.Policy{Window: period})
			r.send("a")
		},
		"with other options": func(r *rig) { r.cfg.MaxAttempts, r.cfg.RetryDelay = 2, time.Second; r.send("a") },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.cfg.RetryPeriod = period
				failures := r.failureTimes(warifu.Retryable(errHandler))
				setUp(r)
				r.start()
				elapse(period - time.Second)
				r.wantDeadLetters(0)
				elapse(2 * time.Second)
				r.wantDead(consumer.ReasonHandlerFailed)
				if n := len(failures()); n < 12 || n > 30 {
					r.Errorf("runs at %v", failures())
				}
			})
		})
	}
}

func TestRetrySettingsWithoutAPeriodCountAttempts(t *testing.T) {
	for name, set := range map[string]func(*consumer.Config){
		"MaxAttempts": func(c *consumer.Config) { c.MaxAttempts = 5 },
		"RetryDelay":  func(c *consumer.Config) { c.RetryDelay = time.Second },
		"MaxPause":    func(c *consumer.Config) { c.MaxPause = time.Hour },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				set(&r.cfg)
				r.failing("", forever, warifu.Retryable(errHandler))
				r.send("a")
				r.start()
				elapse(16 * time.Second)
				r.wantBroker(1, 1, 0, consumer.ReasonHandlerFailed)
			})
		})
	}
}

func TestLongWaitReleasesTheSourceMessage(t *testing.T) {
	run(t, func(r *rig) {
		r.failing("", forever, warifu.Retryable(errHandler))
		r.send("a")
		r.start()
		elapse(time.Minute)
		if s := r.consumer.Stats(); s.Parked != 1 || r.broker.state().acked == 0 {
			r.Errorf("%+v", s)
		}
	})
}

func TestOrderedMessageWaitsInPlace(t *testing.T) {
	for name, key := range map[string]string{"order key": "k", "one slot": ""} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				if key == "" {
					r.cfg.Concurrency = 1
				}
				r.failing("a", 5*time.Minute, warifu.Retryable(errHandler))
				r.sendKeyed(key, "a", "b")
				r.start()
				elapse(7 * time.Minute)
				r.wantBroker(2, 2, 0)
				if got := r.ordered(); !slices.Equal(got, []string{"a", "b"}) {
					r.Errorf("order = %v", got)
				}
			})
		})
	}
}

// RabbitMQ takes a held message back after half of the default period.
func TestPeriodContinuesAfterTheBrokerTakesAMessageBack(t *testing.T) {
	run(t, func(r *rig) {
		r.cfg.RetryPeriod = 10 * time.Minute
		r.failing("", forever, warifu.Retryable(errHandler))
		r.start()
		for range 3 {
			revoked := make(chan struct{})
			r.broker.update(func(s *brokerState) { s.revoked = revoked })
			r.sendKeyed("k", "a")
			elapse(4 * time.Minute)
			close(revoked)
		}
		r.wantDeadLetters(1)
	})
}

func TestParkedFailuresAreNoOutage(t *testing.T) {
	run(t, func(r *rig) {
		r.cfg.RetryPeriod = 10 * time.Minute
		r.failing("poison", forever, warifu.Retryable(errHandler))
		r.send(numbered("poison", 4)...)
		r.start()
		elapse(16 * time.Minute) // the pause for four events, and then the period
		r.wantDead(poisoned(4)...)
		if got := r.logged("paused until"); got != 1 {
			r.Errorf("%d pauses", got)
		}
	})
}

func TestTimeoutsAreLimitedByMaxAttempts(t *testing.T) {
	run(t, func(r *rig) {
		r.cfg.RetryPeriod, r.cfg.HandlerTimeout = 10*time.Minute, time.Second
		r.hanging(true)
		r.send("hung")
		r.start()
		elapse(11 * time.Minute)
		r.wantDead(consumer.ReasonHandlerFailed)
		if got := r.consumer.Stats().Failures; got != 5 {
			r.Errorf("%d runs", got)
		}
	})
}

func TestProducerCannotSetTheRetryState(t *testing.T) {
	run(t, func(r *rig) {
		r.failing("", 3*time.Second, warifu.Retryable(errHandler))
		r.broker.source <- consumer.Message{ID: "a", Headers: map[string]string{
			consumer.HeaderIdentity: "id=a&retry=1.1.9.9.1&due=1", consumer.HeaderRetryAt: "1",
		}}
		r.start()
		elapse(10 * time.Second)
		r.wantEffects("a")
	})
}

func TestCrashSuspectRunsAgainAfterThePeriod(t *testing.T) {
	run(t, func(r *rig) {
		r.cfg.RetryPeriod = 10 * time.Minute
		r.crash(3, "a")
		r.send("a")
		r.start()
		elapse(9 * time.Minute)
		r.wantEffects()
		elapse(2 * time.Minute)
		r.wantEffects("a")
	})
}

func TestTimeWithoutRetriesDoesNotCountTowardsThePeriod(t *testing.T) {
	for name, gap := range map[string]func(*rig){
		"no worker":   func(r *rig) { _ = r.stop(); elapse(5 * time.Minute); r.start() },
		"Warifu down": func(r *rig) { defer r.server.StoreOutage().End(); elapse(5 * time.Minute) },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.broker.limit, r.cfg.RetryPeriod = 20, 4*time.Minute
				r.failing("", 7*time.Minute, warifu.Retryable(errHandler))
				r.send("a")
				r.start()
				elapse(time.Minute)
				gap(r)
				elapse(150 * time.Second)
				r.wantEffects("a")
			})
		})
	}
}

func TestDuplicatesOfASlowFailureDoNotMultiplyThePeriod(t *testing.T) {
	run(t, func(r *rig) {
		const duplicates = 8
		r.before = func(context.Context, *consumer.Message) error {
			time.Sleep(20 * time.Second)
			return warifu.Retryable(errHandler)
		}
		r.cfg.RetryPeriod = 20 * time.Minute
		r.send(slices.Repeat([]string{"a"}, duplicates)...)
		r.start()
		elapse(r.cfg.RetryPeriod)
		r.wantDeadLetters(0)
		elapse(r.cfg.RetryPeriod + 2*time.Minute) // one duplicate's first run can come after the others' last
		r.wantDeadLetters(duplicates)
	})
}

func TestDuplicatesDoNotUseUpThePeriodDuringAnOutage(t *testing.T) {
	run(t, func(r *rig) {
		start := time.Now()
		r.before = func(_ context.Context, m *consumer.Message) error {
			switch age := time.Since(start); {
			case m.ID != "a" || age > 70*time.Minute:
				return nil
			case age > 2*time.Minute && age < 62*time.Minute:
				time.Sleep(time.Minute)
				return consumer.Unavailable(errHandler)
			}
			return warifu.Retryable(errHandler)
		}
		r.cfg.RetryPeriod = 20 * time.Minute
		r.send("a", "a")
		r.start()
		elapse(5 * time.Second)
		r.send("b") // its success puts a at fault, so that the outage does not reset the schedule
		elapse(80 * time.Minute)
		r.wantDeadLetters(0)
		r.wantEffects("a", "b")
	})
}
