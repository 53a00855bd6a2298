package consumer_test

import (
	"context"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// Under the Hold policy, an expired lease puts its event in doubt. With recovery, the loop waits 10s, and
// then looks up whether the effect happened. If it did, the message counts as a duplicate, and if not,
// the handler runs. If the lookup fails, the loop parks the message in a retry queue.

// useRecoveryLookup resolves events in doubt with a lookup that acts on the message's ID. It finds
// an effect only for "charged".
func (r *loopTest) useRecoveryLookup() {
	r.cfg.HandlerTimeout = time.Second
	r.cfg.Handler = consumer.Service(r.client, r.handle, consumer.WithRecovery(10*time.Second,
		func(ctx context.Context, m *consumer.Message, _ warifu.Doubt) (warifu.Completion, bool, error) {
			switch m.ID {
			case "panics":
				panic(errHandler)
			case "hangs":
				<-ctx.Done()
			}
			return warifu.Completion{}, m.ID == "charged", ctx.Err()
		}))
}

func TestRecoveryParksOnlyFailedLookups(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.server.Consumer("orders", warifutest.Policy{Hold: true})
		r.useRecoveryLookup()
		// One worker dies while it holds all four events, so they are in doubt.
		r.simulateCrashes(1, "charged", "uncharged", "panics", "hangs")
		r.send("charged", "uncharged", "panics", "hangs")
		r.start()
		elapse(8 * time.Second)
		r.wantEffects()
		elapse(20 * time.Second)
		r.wantEffects("uncharged")
		if s := r.consumer.Stats(); s.Parked != 2 || s.Duplicates != 1 {
			r.Errorf("stats = %+v, want 2 parked (the failed lookups) and 1 duplicate", s)
		}
	})
}

// Each event has crashed three workers. The lookup finds the effect of "charged", so that one is a
// duplicate. It finds none for "kills", whose handler would normally run again. After three crashes,
// the loop parks the message instead, so that it cannot kill a fourth worker at once.
func TestRecoveryParksAnEventThatKeepsCrashingItsWorker(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.server.Consumer("orders", warifutest.Policy{Hold: true})
		r.useRecoveryLookup()
		noEffect := warifu.WithRecovery(0, func(context.Context, warifu.Doubt) (warifu.Completion, bool, error) {
			return warifu.Completion{}, false, nil
		})
		for range 3 {
			for _, id := range []string{"charged", "kills"} {
				if err := consumer.CrashInService(r.Context(), r.client, eventOf(id), false, noEffect); err != nil {
					r.Fatal(err)
				}
			}
			elapse(31 * time.Second)
		}
		r.send("charged", "kills")
		r.start()
		elapse(30 * time.Second)
		if s := r.consumer.Stats(); s.Parked != 1 || s.Duplicates != 1 {
			r.Errorf("stats = %+v, want 1 parked and 1 duplicate", s)
		}
	})
}

func TestRecoveryWithoutTheHoldPolicyIsAConfigError(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.useRecoveryLookup()
		r.send("a")
		r.start()
		elapse(time.Second)
		r.wantConfigError()
		r.wantEffects()
	})
}
