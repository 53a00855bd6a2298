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

// lagSample is how far a shard was when this process last heard of it.
type lagSample struct {
	lag time.Duration
	at  time.Time // by the process's clock
}

// Counters returns the counters as they are now.
func (m *Monitor) Counters() Counters {
	now := m.cfg.Clock()
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.mu.counters
	for _, k := range m.mu.lags {
		c.Lag = max(c.Lag, k.lag+max(now.Sub(k.at), 0))
	}
	return c
}

// observeLag notes how far a shard was at now, the store's time.
func (m *Monitor) observeLag(shard int, p progress, now claim.Time) {
	at := m.cfg.Clock()
	m.mu.Lock()
	defer m.mu.Unlock()
	for len(m.mu.lags) <= shard {
		m.mu.lags = append(m.mu.lags, lagSample{at: at})
	}
	m.mu.lags[shard] = lagSample{max(now.Sub(p[incremental].Mark), 0), at}
}

// observeScan notes how a look ended.
func (m *Monitor) observeScan(err error) {
	shards := 0
	for _, w := range m.shards {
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

// logFailure notes what goes wrong and holds nothing up.
func (m *Monitor) logFailure(ctx context.Context, action string, err error) {
	m.count(func(c *Counters) { c.Failures++ })
	m.cfg.Logger.WarnContext(ctx, "lease monitor action failed; continuing", "action", action, "error", err)
}

func (m *Monitor) count(f func(*Counters)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f(&m.mu.counters)
}
