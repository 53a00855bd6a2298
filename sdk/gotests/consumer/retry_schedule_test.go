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

// The loop retries a failing message until its retry period ends, and then dead-letters it. For a delay
// of more than 16s, it parks the message in a retry queue. An ordered message waits in place instead.

// failureTimes makes every run fail. The returned function lists the runs' times, counted from now.
func (r *loopTest) failureTimes(err error) func() []time.Duration {
	var mu sync.Mutex
	var times []time.Duration
	start := time.Now()
	r.beforeEffect = func(context.Context, *consumer.Message) error {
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
	for name, setUp := range map[string]func(*loopTest){
		"parked":            func(r *loopTest) { r.send("a") },
		"ordered":           func(r *loopTest) { r.sendKeyed("k", "a") },
		"too large to park": func(r *loopTest) { r.broker.headerBytesMax = 40; r.send("a") },
		"window is shorter": func(r *loopTest) {
			r.cfg.RetryPeriod = 0
			r.server.Consumer("orders", warifutest.Policy{Window: period})
			r.send("a")
		},
		"with other options": func(r *loopTest) { r.cfg.MaxAttempts, r.cfg.RetryDelay = 2, time.Second; r.send("a") },
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.cfg.RetryPeriod = period
				failures := r.failureTimes(warifu.Retryable(errHandler))
				setUp(r)
				r.start()
				elapse(period - time.Second)
				r.wantDeadLetterCount(0)
				elapse(2 * time.Second)
				r.wantAllAckedWithDeadLetters(consumer.ReasonHandlerFailed)
				// The delay doubles from a second up to about a minute.
				if n := len(failures()); n < 12 || n > 30 {
					r.Errorf("runs at %v, want 12 to 30", failures())
				}
			})
		})
	}
}

func TestOnlyMaxAttemptsEndsRetriesBeforeThePeriod(t *testing.T) {
	for name, c := range map[string]struct {
		set         func(*consumer.Config)
		deadLetters int
	}{
		"MaxAttempts": {func(c *consumer.Config) { c.MaxAttempts = 5 }, 1},
		"RetryDelay":  {func(c *consumer.Config) { c.RetryDelay = time.Second }, 0},
		"MaxPause":    {func(c *consumer.Config) { c.MaxPause = time.Hour }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				c.set(&r.cfg)
				r.failHandlerFor("", forever, warifu.Retryable(errHandler))
				r.send("a")
				r.start()
				elapse(16 * time.Second) // five attempts, with delays of up to 1, 2, 4 and 8s
				r.wantDeadLetterCount(c.deadLetters)
				elapse(time.Minute)
				r.wantDeadLetterCount(c.deadLetters)
			})
		})
	}
}

func TestLongRetryDelayParksAndAcknowledgesTheMessage(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.failHandlerFor("", forever, warifu.Retryable(errHandler))
		r.send("a")
		r.start()
		elapse(time.Minute)
		if s := r.consumer.Stats(); s.Parked != 1 || r.broker.state().acked == 0 {
			r.Errorf("stats = %+v, want 1 parked, with its source message acknowledged", s)
		}
	})
}

func TestOrderedMessageWaitsInPlace(t *testing.T) {
	for name, key := range map[string]string{"order key": "k", "one slot": ""} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				if key == "" {
					r.cfg.Concurrency = 1
				}
				r.failHandlerFor("a", 5*time.Minute, warifu.Retryable(errHandler))
				r.sendKeyed(key, "a", "b")
				r.start()
				elapse(7 * time.Minute)
				r.wantDeliveredAckedReleased(2, 2, 0)
				if got := r.effectsInOrder(); !slices.Equal(got, []string{"a", "b"}) {
					r.Errorf("order = %v, want a, b", got)
				}
			})
		})
	}
}

// RabbitMQ takes a held message back after half of the default period.
func TestPeriodContinuesAfterTheBrokerTakesAMessageBack(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.RetryPeriod = 10 * time.Minute
		r.failHandlerFor("", forever, warifu.Retryable(errHandler))
		r.start()
		// Three deliveries of 4 minutes each add up to more than the period.
		for range 3 {
			revoked := make(chan struct{})
			r.broker.update(func(s *brokerState) { s.revoked = revoked })
			r.sendKeyed("k", "a")
			elapse(4 * time.Minute)
			close(revoked)
		}
		r.wantDeadLetterCount(1)
	})
}

// Several events that fail in a row look like an outage, and pause the loop. Their retries must not.
func TestParkedFailuresAreNoOutage(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.RetryPeriod = 10 * time.Minute
		r.failHandlerFor("poison", forever, warifu.Retryable(errHandler))
		r.send(numberedIDs("poison", 4)...)
		r.start()
		elapse(16 * time.Minute) // the pause for four events, and then the period
		r.wantAllAckedWithDeadLetters(handlerFailedReasons(4)...)
		if got := r.countLogLines("paused until"); got != 1 {
			r.Errorf("%d pauses, want only the first", got)
		}
	})
}

// A run that times out may have had an effect, so it gets only the default of 5 attempts.
func TestTimeoutsAreLimitedByMaxAttempts(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.RetryPeriod, r.cfg.HandlerTimeout = 10*time.Minute, time.Second
		r.makeHandlerHang(true)
		r.send("hung")
		r.start()
		elapse(11 * time.Minute)
		r.wantAllAckedWithDeadLetters(consumer.ReasonHandlerFailed)
		if got := r.consumer.Stats().Failures; got != 5 {
			r.Errorf("%d runs, want 5", got)
		}
	})
}

// The forged headers describe a used-up retry period. The message must still be retried.
func TestProducerCannotSetTheRetryState(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.failHandlerFor("", 3*time.Second, warifu.Retryable(errHandler))
		r.broker.source <- consumer.Message{ID: "a", Headers: map[string]string{
			consumer.HeaderIdentity: "id=a&retry=1.1.9.9.1&due=1", consumer.HeaderRetryAt: "1",
		}}
		r.start()
		elapse(10 * time.Second)
		r.wantEffects("a")
	})
}

// The period is 4 minutes. The handler recovers after 7, of which the 5 in the gap must not count.
func TestTimeWithoutRetriesDoesNotCountTowardsThePeriod(t *testing.T) {
	for name, gap := range map[string]func(*loopTest){
		"no worker":   func(r *loopTest) { _ = r.stop(); elapse(5 * time.Minute); r.start() },
		"Warifu down": func(r *loopTest) { defer r.server.StoreOutage().End(); elapse(5 * time.Minute) },
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.broker.deliveryLimit, r.cfg.RetryPeriod = 20, 4*time.Minute
				r.failHandlerFor("", 7*time.Minute, warifu.Retryable(errHandler))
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

// "a" fails for 70 minutes, of which an hour is a reported outage. The other 10 are within the period.
func TestDuplicatesDoNotUseUpThePeriodDuringAnOutage(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		start := time.Now()
		r.beforeEffect = func(_ context.Context, m *consumer.Message) error {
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
		r.send("b") // its success shows that a's failures are its own, so the outage does not reset the schedule
		elapse(80 * time.Minute)
		r.wantDeadLetterCount(0)
		r.wantEffects("a", "b")
	})
}

// An ordered message never moves to the retry queue, so only the record has its retry schedule.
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

// The two workers retry for 3 + 14 minutes of the 20. The handler recovers 75 minutes after the start.
func TestTimeWithoutAWorkerDoesNotUseUpThePeriod(t *testing.T) {
	runWithEachHandler(t, func(r *loopTest) {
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

// Observe mode has no record for a schedule. Each duplicate still must not block the key for a period of its own.
func TestObservedDuplicatesShareOnePeriod(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.useObserveMode()
		r.cfg.RetryPeriod = 10 * time.Minute
		r.failHandlerFor("a", forever, warifu.Retryable(errHandler))
		r.sendKeyed("k", "a", "a", "a", "b")
		r.start()
		elapse(9 * time.Minute)
		r.wantDeadLetterCount(0)
		elapse(2 * time.Minute)
		r.wantDeadLetterCount(3)
		r.wantEffects("b")
	})
}
