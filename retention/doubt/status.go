package doubt

import (
	"context"
	"errors"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Counters are for metrics: no call of them asks the store or the registry
// anything. Names, without labels:
//
//	warifu_in_doubt_put_total            Put
//	warifu_in_doubt_looked_total         Looked
//	warifu_in_doubt_failures_total       Failures
//	warifu_in_doubt_untold_total         Untold
//	warifu_in_doubt_lag_seconds          Lag
//	warifu_in_doubt_shards               Shards
//	warifu_in_doubt_clock_suspect        ClockSuspect
type Counters struct {
	Put      int64 // claims that this process has put in doubt
	Looked   int64 // candidates that it has looked at
	Failures int64 // looks, findings and rows of the outbox that failed
	Untold   int64 // claims in doubt that the webhook was not told of
	// Lag is for how long, at most, a lease has been over under HOLD and the claim is
	// not put in doubt: the largest of all shards, as this process last saw them.
	Lag    time.Duration
	Shards int // that this process watches
	// ClockSuspect: nothing is put in doubt by a clock that jumped.
	ClockSuspect bool
}

// mark is how far a shard was when this process last heard of it.
type mark struct {
	lag time.Duration
	at  time.Time // by the process's clock
}

// Counters returns the counters as they are now.
func (m *Monitor) Counters() Counters {
	now := m.cfg.Clock()
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.mu.counters
	for _, k := range m.mu.marks {
		c.Lag = max(c.Lag, k.lag+max(now.Sub(k.at), 0))
	}
	return c
}

// marked notes how far a shard was at now, the store's time.
func (m *Monitor) marked(shard int, p progress, now claim.Time) {
	at := m.cfg.Clock()
	m.mu.Lock()
	defer m.mu.Unlock()
	for len(m.mu.marks) <= shard {
		m.mu.marks = append(m.mu.marks, mark{at: at})
	}
	m.mu.marks[shard] = mark{max(now.Sub(p[near].Mark), 0), at}
}

// looked notes how a look ended.
func (m *Monitor) looked(err error) {
	shards := 0
	for _, w := range m.watches {
		if w != nil {
			shards++
		}
	}
	m.count(func(c *Counters) {
		c.Shards, c.ClockSuspect = shards, errors.Is(err, storage.ErrClockSuspect)
		if err != nil && !errors.Is(err, context.Canceled) {
			c.Failures++
		}
	})
}

// failed notes what goes wrong and holds nothing up.
func (m *Monitor) failed(ctx context.Context, action string, err error) {
	m.count(func(c *Counters) { c.Failures++ })
	m.cfg.Logger.WarnContext(ctx, "lease monitor action failed; continuing", "action", action, "error", err)
}

func (m *Monitor) count(f func(*Counters)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f(&m.mu.counters)
}
