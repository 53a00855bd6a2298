package consumer_test

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
)

// Copies stay in a broker across upgrades. The oldest format has only these headers. They are
// literals, so that the test fails if a constant changes.
func TestCopiesWithoutAnIdentityHeaderStillRun(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.broker.settings.Replay = true
		due := strconv.FormatInt(time.Now().Add(20*time.Second).UnixMilli(), 10)
		r.broker.parking <- consumer.Message{ID: "parked", Headers: map[string]string{
			"warifu-reason": "IN_DOUBT", "warifu-error": "in doubt", "warifu-topic": "orders", "warifu-retry-at": due,
		}}
		r.broker.dead = append(r.broker.dead, consumer.Message{ID: "dead", Headers: map[string]string{
			"warifu-reason": "HANDLER_FAILED", "warifu-error": "failed", "warifu-topic": "orders",
		}})
		r.start()
		elapse(10 * time.Second)
		r.wantEffects()
		elapse(time.Minute)
		r.wantEffects("parked")
		r.wantReplay(consumer.ReplayOptions{Reasons: []consumer.Reason{consumer.ReasonHandlerFailed}}, consumer.ReplayResult{Replayed: 1})
		r.wantEffects("dead", "parked")
	})
}

// copyOfRelease returns a copy of "a" as release 0.2.0 wrote it. fields follow the event's identity.
func copyOfRelease(reason, fields string) consumer.Message {
	const identity = "id=a&digest=e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855.raw-sha256&time="
	return consumer.Message{ID: "copy", Headers: map[string]string{
		"warifu-reason": reason, "warifu-error": "failed", "warifu-topic": "orders", "warifu-identity": identity + fields,
	}}
}

func (r *loopTest) parkAsRelease(reason, fields string) {
	m := copyOfRelease(reason, fields+"&due=1")
	m.Headers["warifu-retry-at"] = "1"
	r.broker.parking <- m
}

// crashAsRelease leaves what crashes of that release did: ungated grants that have expired, or a bare count in the side row.
func (r *loopTest) crashAsRelease(times int) {
	r.Helper()
	if r.inbox == nil {
		for range times {
			r.claimElsewhere("a")
			elapse(31 * time.Second)
		}
		return
	}
	r.simulateCrashes(times, "a")
	if _, err := r.inbox.pool.ExecContext(r.Context(), "UPDATE warifu_inbox SET content_type = ''"); err != nil {
		r.Fatal(err)
	}
}

// The copy has used 8 of 10 minutes, and its next run is due in another.
func TestReleasedCopyContinuesItsSchedule(t *testing.T) {
	for name, leases := range map[string]int{"no effect": 0, "unknown outcome": 1} {
		t.Run(name, func(t *testing.T) {
			runWithEachHandler(t, func(r *loopTest) {
				r.cfg.RetryPeriod = 10 * time.Minute
				if r.inbox == nil {
					r.crashAsRelease(leases)
				}
				runs, now := r.failureTimes(warifu.Retryable(errHandler)), time.Now().UnixMilli()
				r.parkAsRelease("HANDLER_FAILED", fmt.Sprintf("&retry=%d.%d.9.%d.1.1&copy=1f.3", now-480_000, now+60_000, leases))
				r.start()
				elapse(119 * time.Second)
				r.wantDeadLetterCount(0)
				elapse(5 * time.Second)
				if r.wantDeadLetterCount(1); runs()[0] < time.Minute {
					r.Errorf("runs at %v, want none in the first minute", runs())
				}
			})
		})
	}
}

func TestReleasedCrashCopyGetsOneLastTry(t *testing.T) {
	for name, tried := range map[string]bool{"it runs when it is due": false, "it crashes": true} {
		t.Run(name, func(t *testing.T) {
			runWithEachHandler(t, func(r *loopTest) {
				r.cfg.RetryPeriod = 10 * time.Minute
				if r.crashAsRelease(3); r.inbox == nil { // that release gave its fourth grant back
					c, _ := r.client.Claim(r.Context(), eventOf("a"))
					if err := r.client.Release(r.Context(), c.Grant); err != nil {
						r.Fatal(err)
					}
				}
				r.parkAsRelease("CRASHED", fmt.Sprintf("&retry=0.%d.0.0.4.0&copy=1f.1", time.Now().Add(5*time.Minute).UnixMilli()))
				r.broker.deliveryLimit = 100
				r.runFor(4 * time.Minute)
				r.wantEffects()
				elapse(time.Minute)
				if tried {
					r.simulateCrashes(1, "a")
				}
				r.runFor(time.Minute)
				if effects, dead := len(r.effectsInOrder()), len(r.broker.state().dead); effects+dead != 1 || tried != (dead == 1) {
					r.Errorf("%d effects and %d dead letters, log %q", effects, dead, r.logLines)
				}
			})
		})
	}
}

func TestReleasedCopyStoresItsCompletion(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		c, err := r.client.Claim(r.Context(), eventOf("a"))
		if err != nil {
			r.Fatal(err)
		}
		elapse(time.Minute)
		r.parkAsRelease("UNRECORDED", fmt.Sprintf("&copy=1f.1&done=%s.%d.SUCCEEDED&of=orders+a&result=cGFpZA", c.Grant.AttemptID, c.Grant.Fence))
		r.runFor(time.Minute)
		r.wantEffects()
		if got := r.server.Lookup("orders", "a"); string(got.Stored.Body) != "paid" {
			r.Errorf("record = %+v, want the carried result", got)
		}
	})
}

func TestReleasedDeadLetterRunsInAReplay(t *testing.T) {
	for reason, crashes := range map[string]int{"HANDLER_FAILED": 1, "CRASHED": 4} {
		t.Run(reason, func(t *testing.T) {
			runWithEachHandler(t, func(r *loopTest) {
				r.crashAsRelease(crashes)
				r.broker.settings.Replay, r.broker.dead = true, []consumer.Message{copyOfRelease(reason, "")}
				r.start()
				r.wantReplay(consumer.ReplayOptions{}, consumer.ReplayResult{Replayed: 1})
				r.wantEffects("copy")
			})
		})
	}
}

func TestReleasedSideRowKeepsItsCrashes(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.useInbox()
		r.crashAsRelease(2)
		r.simulateCrashes(1, "a")
		r.sendRedelivered("a")
		r.runFor(time.Minute)
		r.wantParkedForCrashes(1)
	})
}
