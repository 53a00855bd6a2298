package sweep

import (
	"context"
	"errors"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// State is the sweep state of a shard, a part of the store's records that is swept independently.
type State string

// The states of a shard.
const (
	Idle         State = "idle"          // fully swept, or waiting for its turn
	Running      State = "running"       // a server is sweeping the shard
	Paused       State = "paused"        // an operator has paused sweeps
	ClockSuspect State = "clock_suspect" // deletion is suspended after a clock jump
	Failing      State = "failing"       // the latest sweep of the shard failed
)

// Shard is one shard's sweep progress. A "run" is one sweep through the whole shard. A key is "due"
// for deletion when it has expired and the store's grace period after that has passed.
type Shard struct {
	Shard int
	State State
	Error string // why the latest sweep failed
	Owner string // the server that is sweeping the shard, while Running
	// Began and Done are the store times at which a run last started and finished, or 0.
	Began, Done claim.Time
	// CursorAge is how long the current run has lasted, or 0 between runs.
	CursorAge time.Duration
	// Looked and Deleted count the keys examined and deleted by all runs on all servers. Run counts
	// the keys deleted by the latest run.
	Looked, Deleted, Run int64
	// OldestDue is the earliest expiry in the current run's latest batch of due keys, or 0.
	OldestDue claim.Time
	// Lag is an upper bound on how long a due key has been waiting.
	Lag time.Duration
	// Expiring is the keys per second that became due between the last two finished runs. Backlog
	// estimates the keys due now, as Expiring × Lag.
	Expiring float64
	Backlog  int64
}

// Pausing describes an active pause.
type Pausing struct {
	Actor  string // empty if unknown
	Reason string
	Since  claim.Time
}

// Status is the sweep progress of all shards.
type Status struct {
	Now    claim.Time
	Grace  time.Duration
	Paused *Pausing // nil unless sweeps are paused
	Shards []Shard
}

// Status reads the progress of all shards, including those swept by other servers.
func (s *Sweeper) Status(ctx context.Context) (Status, error) {
	stats, leases, now, err := s.loadShards(ctx)
	if err != nil {
		return Status{}, err
	}
	active, err := s.readPauses(ctx)
	if err != nil {
		return Status{}, err
	}
	out := Status{Now: now, Grace: stats.SweepGrace, Paused: active.pausing()}
	for i := range leases {
		shard := shardOf(i, &leases[i], now, stats.SweepGrace)
		switch {
		case out.Paused != nil:
			shard.State = Paused
		case stats.ClockSuspect:
			shard.State = ClockSuspect
		}
		out.Shards = append(out.Shards, shard)
	}
	return out, nil
}

func shardOf(n int, l *registry.Lease, now claim.Time, grace time.Duration) Shard {
	p := decodeProgress(l.Cursor)
	out := Shard{
		Shard: n, State: Idle, Error: p.Error, Began: p.Began, Done: p.Done, Looked: p.Looked, Deleted: p.Deleted, Run: p.Run,
		OldestDue: p.Oldest, Lag: p.lag(now, grace), Expiring: p.Expiring,
	}
	out.Backlog = int64(p.Expiring * out.Lag.Seconds())
	if p.Cursor != nil {
		out.CursorAge = max(now.Sub(p.Began), 0)
	}
	switch {
	case l.Owner != "" && now < l.Until:
		out.State, out.Owner = Running, l.Owner
	case p.Error == storage.ErrClockSuspect.Error():
		out.State = ClockSuspect
	case p.Error != "":
		out.State = Failing
	}
	return out
}

// Counters are the values of the warifu_sweep_* metrics. Looked (keys examined), Deleted, Steps
// (calls of Store.Sweep) and Failures count this process's work. The other fields cover all shards,
// as this process last saw them.
type Counters struct {
	Looked, Deleted, Steps, Failures int64
	Lag                              time.Duration // maximum over all shards
	Backlog                          int64         // sum over all shards
	Paused, ClockSuspect             bool
}

// shardSnapshot is the last known progress of all shards.
type shardSnapshot struct {
	shards []progress
	now    claim.Time // store time of the latest update
	grace  time.Duration
}

// Counters returns the current metric values without doing I/O.
func (s *Sweeper) Counters() Counters {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.mu.counters
	for i := range s.mu.seen.shards {
		p := &s.mu.seen.shards[i]
		lag := p.lag(s.mu.seen.now, s.mu.seen.grace)
		c.Lag = max(c.Lag, lag)
		c.Backlog += int64(p.Expiring * lag.Seconds())
	}
	return c
}

func (s *Sweeper) observeShards(leases []registry.Lease, now claim.Time, grace time.Duration) {
	shards := make([]progress, len(leases))
	for i := range leases {
		shards[i] = decodeProgress(leases[i].Cursor)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.seen = shardSnapshot{shards, now, grace}
}

func (s *Sweeper) observeStep(shard int, p *progress, swept *storage.Swept) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.counters.Steps++
	s.mu.counters.Looked += int64(swept.Looked)
	s.mu.counters.Deleted += int64(swept.Deleted)
	s.mu.counters.ClockSuspect = false
	if shard < len(s.mu.seen.shards) {
		s.mu.seen.shards[shard], s.mu.seen.now = *p, swept.Now
	}
}

func (s *Sweeper) observeFailure() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.counters.Failures++
}

func (s *Sweeper) observePass(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.counters.Paused = errors.Is(err, ErrPaused)
	s.mu.counters.ClockSuspect = errors.Is(err, storage.ErrClockSuspect)
}
