package storagetest_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/storagetest"
)

// openModel opens the in-memory reference store, with which the other stores are compared.
func openModel(_ storagetest.T, clock *storagetest.Clock, grace time.Duration) storage.Store {
	return storagetest.NewModel(clock.Now, grace)
}

func TestModelPassesTheConformanceSuite(t *testing.T) {
	t.Parallel()
	storagetest.Run(t, openModel)
}

// The suite writes between a sweep's find and its delete. The model does both at once, so
// the write runs just before the step.
func TestModelKeepsARecordWrittenJustBeforeASweepStep(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	next := map[storage.Store]func(){}
	open := func(t storagetest.T, clock *storagetest.Clock, grace time.Duration) storage.Store {
		t.Helper()
		var s storage.Store
		s = storagetest.NewFaulty(openModel(t, clock, grace), func(_ context.Context, c storagetest.Call) storagetest.Fault {
			mu.Lock()
			do := next[s]
			if c.Method == storagetest.SweepStep {
				delete(next, s)
			}
			mu.Unlock()
			if c.Method == storagetest.SweepStep && do != nil {
				do()
			}
			return storagetest.Fault{}
		})
		return s
	}
	storagetest.SweepBetween(t, open, func(s storage.Store, do func()) {
		mu.Lock()
		defer mu.Unlock()
		next[s] = do
	})
}

// Trips checks the number of store calls for each kind of decision. PlainCaller is the minimal claim loop.
func TestPlainCallerStaysWithinTheRoundTripBudget(t *testing.T) {
	t.Parallel()
	storagetest.Trips(t, storagetest.PlainCaller)
}
