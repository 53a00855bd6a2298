package simulation

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/retention/sweep"
	"github.com/warifu/warifu/storage"
)

// statsCounter counts the reads of store statistics. Gathering metrics also causes one.
type statsCounter struct {
	storage.Store
	calls atomic.Int64
}

func (s *statsCounter) Stats(ctx context.Context) (storage.Stats, error) {
	s.calls.Add(1)
	return s.Store.Stats(ctx)
}

// Only two background loops may read the statistics: the sweep of expired records, once per period, and
// the lease monitor, once a minute. Gathering metrics would show as further reads.
func TestIdleServerGathersNoMetricsAndRarelyReadsStoreStats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sim := newSimulation(t, &plan{random: newRandom(1), servers: 1})
		sim.sharedStore = newSharedStore(sim.now)
		store := &statsCounter{Store: sim.sharedStore.Store}
		sim.sharedStore.Store = store
		sim.startServers()
		defer sim.close()

		const idle = 10 * time.Minute
		time.Sleep(time.Minute + time.Second/2) // between two rounds of each loop
		before := store.calls.Load()
		time.Sleep(idle)
		sweeps, shardChecks := int64(idle/sweep.PeriodDefault), int64(idle/time.Minute)
		if got := store.calls.Load() - before; got != sweeps+shardChecks {
			t.Errorf("%d reads in %s, want %d for sweeps and %d for the lease monitor", got, idle, sweeps, shardChecks)
		}
	})
}
