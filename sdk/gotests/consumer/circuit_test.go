package consumer_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
)

const forever = 1000 * time.Hour

// When many events fail in a row, the loop assumes that the handler's dependency is down. It then
// pauses and probes, and does not count the failures against the messages. With a retry period, an unknown outcome still counts.

func handlerFailedReasons(n int) []consumer.Reason {
	return slices.Repeat([]consumer.Reason{consumer.ReasonHandlerFailed}, n)
}

func TestHandlerOutageDeadLettersNothing(t *testing.T) {
	for name, c := range map[string]struct {
		err                           error
		outage                        time.Duration
		events, attempts, concurrency int // 0 selects the default for the last two
	}{
		"retryable":               {err: warifu.Retryable(errHandler), outage: time.Minute, events: 300},
		"long":                    {err: warifu.Retryable(errHandler), outage: 8 * time.Minute, events: 300},
		"unknown outcome":         {err: errHandler, outage: 4 * time.Minute, events: 30, attempts: 5},
		"one attempt":             {err: warifu.Retryable(errHandler), outage: time.Minute, events: 30, attempts: 1},
		"unavailable, one event":  {err: consumer.Unavailable(errHandler), outage: 5 * time.Minute, events: 1},
		"unavailable, few events": {err: consumer.Unavailable(errHandler), outage: 8 * time.Minute, events: 4},
		"unavailable, serial":     {err: consumer.Unavailable(errHandler), outage: 5 * time.Minute, events: 9, concurrency: 1},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.cfg.MaxAttempts, r.cfg.Concurrency = c.attempts, c.concurrency
				r.failHandlerFor("", c.outage, c.err)
				r.send(numberedIDs("e", c.events)...)
				r.start()
				elapse(c.outage + 61*time.Second)
				r.wantEffects(numberedIDs("e", c.events)...)
				r.wantAllAckedWithDeadLetters()
				// The 40 allow for the failures before the pause. The rest are probes.
				if got := r.consumer.Stats().Failures; got > 40+int64(c.outage.Seconds()*2.1) {
					r.Errorf("%d handler calls during the outage, want at most 40 plus about 2 per second", got)
				}
				if c.events >= 30 && r.countLogLines("paused until") != 1 {
					r.Error("want one warning about the pause")
				}
			})
		})
	}
}

// The slow handlers started before the outage, so their successes must not end it. The three
// failing messages stay held.
func TestLateSuccessesDoNotHideAnOutage(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		var slow atomic.Int64
		r.beforeEffect = func(_ context.Context, m *consumer.Message) error {
			if strings.HasPrefix(m.ID, "slow") {
				time.Sleep(time.Duration(slow.Add(1)) * 10 * time.Second)
				return nil
			}
			return warifu.Retryable(errHandler)
		}
		r.send(numberedIDs("slow", 12)...)
		r.send("a", "b", "c")
		r.start()
		elapse(3 * time.Minute)
		// Only the 12 slow messages are acknowledged. No message is dead-lettered.
		r.wantDeliveredAckedReleased(15, 12, 0)
	})
}

// One quick success among the first runs must not make the 15 failures count.
func TestOutageAtTheEndOfABurstDeadLettersNothing(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.beforeEffect = func(_ context.Context, m *consumer.Message) error {
			if m.ID == "quick" {
				return nil
			}
			time.Sleep(time.Second)
			return warifu.Retryable(errHandler)
		}
		r.send(append(numberedIDs("e", 15), "quick")...)
		r.start()
		elapse(time.Minute)
		r.wantDeliveredAckedReleased(16, 1, 0)
	})
}

// A poison message always fails. Consecutive ones look like an outage, but must still be dead-lettered
// in time. The pause lasts for a minute for each failed event, or until a success or MaxPause.
func TestConsecutivePoisonMessagesAreDeadLettered(t *testing.T) {
	for name, c := range map[string]struct {
		poison, healthy, concurrency int
		maxPause, within             time.Duration
	}{
		"before healthy events": {poison: 50, healthy: 20, within: 3 * time.Minute},
		"on a quiet queue":      {poison: 4, within: 5 * time.Minute},
		"serial":                {poison: 4, healthy: 2, concurrency: 1, within: 5 * time.Minute},
		"short pause":           {poison: 10, maxPause: 10 * time.Second, within: time.Minute},
		"no pause":              {poison: 50, maxPause: -1, within: 16 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.cfg.Concurrency, r.cfg.MaxPause, r.cfg.MaxAttempts = c.concurrency, c.maxPause, 5
				r.failHandlerFor("poison", forever, warifu.Retryable(errHandler))
				r.send(append(numberedIDs("poison", c.poison), numberedIDs("e", c.healthy)...)...)
				r.start()
				elapse(c.within)
				r.wantEffects(numberedIDs("e", c.healthy)...)
				r.wantAllAckedWithDeadLetters(handlerFailedReasons(c.poison)...)
			})
		})
	}
}

func TestDuplicatesOfOnePoisonMessageAreNoOutage(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.cfg.MaxAttempts = 5
		r.failHandlerFor("", forever, warifu.Retryable(errHandler))
		r.send("a", "a", "a", "a")
		r.start()
		elapse(20 * time.Second)
		r.wantAllAckedWithDeadLetters(handlerFailedReasons(4)...)
	})
}
