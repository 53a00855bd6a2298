package resilience_test

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/storage/storagetest/testseed"
)

// A server is restarted, and crashes, again and again under load. Every event is
// accepted, and every handler runs once: completions outlive the server that they
// were made for, and grants that nobody heard of lapse.
func TestRestartsUnderLoad(t *testing.T) {
	seed := testseed.New(t)
	bubble(t, func(t stage) {
		const workers = 8
		events, restarts := longer(5, 200), longer(4, 60)
		ledger := newLedger()
		var wg sync.WaitGroup
		for w := range workers {
			rng := rand.New(rand.NewPCG(seed, uint64(w)))
			link := t.srv.NewLink()
			c := link.Client(warifu.WithTimeout(time.Second))
			wg.Go(func() {
				for n := range events {
					e := event(fmt.Sprintf("%d-%d", w/2, n)) // each event has two deliveries
					link.LoseReplies(1 + rng.IntN(2))
					deliver(t.T, c, e, ledger.handler(time.Duration(rng.IntN(500))*time.Millisecond), warifu.WithWait(time.Second))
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
				kept := t.srv.Lookup(consumer, id)
				if ledger.ran(id) != 1 || kept.State != warifu.StateCompleted || kept.Fence != ledger.fences[id] || string(kept.Stored.Body) != "of "+id {
					t.Errorf("%s ran %d times, and what is kept is %+v", id, ledger.ran(id), kept)
				}
			}
		}
	})
}
