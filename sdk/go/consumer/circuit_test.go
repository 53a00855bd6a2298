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

func poisoned(n int) []consumer.Reason {
	return slices.Repeat([]consumer.Reason{consumer.ReasonHandlerFailed}, n)
}

func TestHandlerOutageDiscardsNothing(t *testing.T) {
	for name, c := range map[string]struct {
		err                           error
		outage                        time.Duration
		events, attempts, concurrency int
	}{
		"retryable":               {err: warifu.Retryable(errHandler), outage: time.Minute, events: 300},
		"long":                    {err: warifu.Retryable(errHandler), outage: 8 * time.Minute, events: 300},
		"unknown outcome":         {err: errHandler, outage: 4 * time.Minute, events: 30},
		"one attempt":             {err: warifu.Retryable(errHandler), outage: time.Minute, events: 30, attempts: 1},
		"unavailable, one event":  {err: consumer.Unavailable(errHandler), outage: 5 * time.Minute, events: 1},
		"unavailable, few events": {err: consumer.Unavailable(errHandler), outage: 8 * time.Minute, events: 4},
		"unavailable, serial":     {err: consumer.Unavailable(errHandler), outage: 5 * time.Minute, events: 9, concurrency: 1},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(r *rig) {
				r.cfg.MaxAttempts, r.cfg.Concurrency = c.attempts, c.concurrency
				r.failing("", c.outage, c.err)
				r.send(numbered("e", c.events)...)
				r.start()
				elapse(c.outage + 61*time.Second)
				r.wantEffects(numbered("e", c.events)...)
				r.wantDead()
				if got := r.consumer.Stats().Failures; got > 40+int64(c.outage.Seconds()*2.1) {
					r.Errorf("%d handler calls during the outage", got)
				}
				if c.events >= 30 && r.logged("paused until") != 1 {
					r.Error("want one warning about the pause")
				}
			})
		})
	}
}

func TestLateSuccessesDoNotHideAnOutage(t *testing.T) {
	run(t, func(r *rig) {
		var slow atomic.Int64
		r.before = func(_ context.Context, m *consumer.Message) error {
			if strings.HasPrefix(m.ID, "slow") {
				time.Sleep(time.Duration(slow.Add(1)) * 10 * time.Second)
				return nil
			}
			return warifu.Retryable(errHandler)
		}
		r.send(numbered("slow", 12)...)
		r.send("a", "b", "c")
		r.start()
		elapse(3 * time.Minute)
		r.wantBroker(15, 12, 0)
	})
}

func TestOutageAtTheEndOfABurst(t *testing.T) {
	run(t, func(r *rig) {
		r.before = func(_ context.Context, m *consumer.Message) error {
			if m.ID == "quick" {
				return nil
			}
			time.Sleep(time.Second)
			return warifu.Retryable(errHandler)
		}
		r.send(append(numbered("e", 15), "quick")...)
		r.start()
		elapse(time.Minute)
		r.wantBroker(16, 1, 0)
	})
}

func TestRunOfPoisonIsDeadLettered(t *testing.T) {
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
			run(t, func(r *rig) {
				r.cfg.Concurrency, r.cfg.MaxPause, r.cfg.MaxAttempts = c.concurrency, c.maxPause, 5
				r.failing("poison", forever, warifu.Retryable(errHandler))
				r.send(append(numbered("poison", c.poison), numbered("e", c.healthy)...)...)
				r.start()
				elapse(c.within)
				r.wantEffects(numbered("e", c.healthy)...)
				r.wantDead(poisoned(c.poison)...)
			})
		})
	}
}

func TestDuplicatesOfOnePoisonMessageAreNoOutage(t *testing.T) {
	run(t, func(r *rig) {
		r.cfg.MaxAttempts = 5
		r.failing("", forever, warifu.Retryable(errHandler))
		r.send("a", "a", "a", "a")
		r.start()
		elapse(20 * time.Second)
		r.wantDead(poisoned(4)...)
	})
}
