package resilience_test

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/testseed"
)

// The server restarts and crashes at random while replies are lost. Clients resend
// completions to the new server, and grants whose reply was lost expire.
func TestEveryHandlerRunsOnceAcrossServerRestarts(t *testing.T) {
	seed := testseed.New(t)
	simulate(t, func(t simulation) {
		const workers = 8
		events, restarts := shortOrSoak(5, 200), shortOrSoak(4, 60)
		runs := newRunLog()
		var wg sync.WaitGroup
		for w := range workers {
			rng := rand.New(rand.NewPCG(seed, uint64(w)))
			link := t.srv.NewLink()
			c := link.Client(warifu.WithTimeout(time.Second))
			wg.Go(func() {
				for n := range events {
					e := event(fmt.Sprintf("%d-%d", w/2, n)) // each event has two deliveries
					link.LoseReplies(1 + rng.IntN(2))
					deliverUntilAccepted(t.T, c, e, runs.handler(time.Duration(rng.IntN(500))*time.Millisecond), warifu.WithWait(time.Second))
				}
			})
		}
		rng := rand.New(rand.NewPCG(seed, workers))
		for range restarts {
			time.Sleep(time.Duration(rng.IntN(2000)) * time.Millisecond)
			if rng.IntN(2) == 0 {
				t.srv.Restart()
			} else {
				t.srv.Crash()
			}
		}
		wg.Wait()
		for w := range workers / 2 {
			for n := range events {
				id := fmt.Sprintf("%d-%d", w, n)
				record := t.srv.Lookup(consumer, id)
				if runs.runCount(id) != 1 || record.State != warifu.StateCompleted || record.Fence != runs.fences[id] || string(record.Stored.Body) != "of "+id {
					t.Errorf("%s ran %d times with record %+v, want 1 run, completed with its fence and body", id, runs.runCount(id), record)
				}
			}
		}
	})
}
