package doubt

import (
	"context"
	"errors"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Counters are the values of the warifu_in_doubt_* metrics. The Monitor's scan for expired leases
// is split into shards, which the servers divide among themselves.
type Counters struct {
	Put      int64 // claims that this process marked as in doubt
	Looked   int64 // records that the scans examined
	Failures int64 // failures to scan, to write a finding or to update the webhook outbox
	Untold   int64 // claims whose webhook message was dropped
	// Lag is an upper bound on how long an expired HOLD lease has waited to be marked as in doubt.
	// It is the largest lag that this process last observed for any shard.
	Lag    time.Duration
	Shards int // shards that this process scans
	// ClockSuspect is true while the Monitor puts no claims in doubt because the clock has jumped.
	ClockSuspect bool
}

// lagSample is a shard's last observed lag.
type lagSample struct {
	lag time.Duration
	at  time.Time // when it was observed, by the process's clock
}

// Counters returns the current metric values without doing I/O.
func (m *Monitor) Counters() Counters {
	now := m.cfg.Clock()
	m.mu.Lock()
	defer m.mu.Unlock()
	c := m.mu.counters
	for _, sample := range m.mu.lags {
		c.Lag = max(c.Lag, sample.lag+max(now.Sub(sample.at), 0))
	}
	return c
}

// observeLag records how far a shard's scan is behind the store's current time.
func (m *Monitor) observeLag(shard int, p progress, now claim.Time) {
	at := m.cfg.Clock()
	m.mu.Lock()
	defer m.mu.Unlock()
	for len(m.mu.lags) <= shard {
		m.mu.lags = append(m.mu.lags, lagSample{at: at})
	}
	m.mu.lags[shard] = lagSample{max(now.Sub(p[incremental].Mark), 0), at}
}

func (m *Monitor) observeScan(err error) {
	shards := 0
	for _, sm := range m.shards {
		if sm != nil {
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

// logFailure logs and counts an error that does not stop the scan.
func (m *Monitor) logFailure(ctx context.Context, action string, err error) {
	m.count(func(c *Counters) { c.Failures++ })
	m.cfg.Logger.WarnContext(ctx, "lease monitor action failed; continuing", "action", action, "error", err)
}

func (m *Monitor) count(f func(*Counters)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f(&m.mu.counters)
}
