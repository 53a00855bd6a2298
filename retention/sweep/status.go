package sweep

import (
	"context"
	"errors"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// State is what goes on with a shard.
type State string

// The states of a shard.
const (
	Idle         State = "idle"          // nobody sweeps it; it is at its end, or waits for its turn
	Running      State = "running"       // Owner sweeps it
	Paused       State = "paused"        // by Pause
	ClockSuspect State = "clock_suspect" // nothing is deleted by a clock that jumped
	Failing      State = "failing"       // the last turn ended with Error
)

// Shard is how far one shard is, by what its lease says.
type Shard struct {
	Shard int
	State State
	Error string // of Failing
	Owner string // of Running
	// Began is when the last run began, and Done when one last came to its end;
	// 0: never. Instants are the store's.
	Began, Done claim.Time
	// CursorAge is for how long the run that is under way has lasted; 0: none is.
	CursorAge time.Duration
	// Looked and Deleted are of all runs of all servers, Run is what the last run
	// deleted.
	Looked, Deleted, Run int64
	// OldestDue is the earliest expiry among the keys that the run under way last
	// found due; 0: none.
	OldestDue claim.Time
	// Lag is for how long, at most, a key has been due and is there still.
	Lag time.Duration
	// Expiring is how many keys per second came due between the last two ends,
	// and Backlog about how many are due now: what expires in the time of Lag.
	Expiring float64
	Backlog  int64
}

// Pausing is why and since when nothing is deleted.
type Pausing struct {
	Actor  string // "": not known
	Reason string
	Since  claim.Time
}

// Status is how far all shards are.
type Status struct {
	Now    claim.Time
	Grace  time.Duration
	Paused *Pausing // nil: they are not
	Shards []Shard
}

// Status reads how far all shards are, whoever sweeps them.
func (s *Sweeper) Status(ctx context.Context) (Status, error) {
	stats, leases, now, err := s.loadShards(ctx)
	if err != nil {
		return Status{}, err
	}
	held, err := s.readPauses(ctx)
	if err != nil {
		return Status{}, err
	}
	out := Status{Now: now, Grace: stats.SweepGrace, Paused: held.pausing()}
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
	p := decode(l.Cursor)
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

// Counters are for metrics: no call of them asks the store or the registry
// anything. Names, without labels:
//
//	warifu_sweep_looked_total, warifu_sweep_deleted_total   Looked, Deleted
//	warifu_sweep_steps_total, warifu_sweep_failures_total   Steps, Failures
//	warifu_sweep_lag_seconds                                Lag
//	warifu_sweep_backlog                                    Backlog
//	warifu_sweep_paused, warifu_sweep_clock_suspect         Paused, ClockSuspect
//
// The first four are of this process, the others of all shards as this process
// last saw them, which is at most a period ago, or a step where it sweeps itself.
type Counters struct {
	Looked, Deleted, Steps, Failures int64
	Lag                              time.Duration // the largest of all shards
	Backlog                          int64         // of all shards
	Paused, ClockSuspect             bool
}

// shardSnapshot is what the counters are made of.
type shardSnapshot struct {
	shards []progress
	now    claim.Time // the store's, when something was last heard of it
	grace  time.Duration
}

// Counters returns the counters as they are now.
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

// observeShards notes how far all shards are.
func (s *Sweeper) observeShards(leases []registry.Lease, now claim.Time, grace time.Duration) {
	shards := make([]progress, len(leases))
	for i := range leases {
		shards[i] = decode(leases[i].Cursor)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.seen = shardSnapshot{shards, now, grace}
}

// observeStep notes a step, after which its shard is as p says.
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

// observeFailure notes a step that failed and is made again.
func (s *Sweeper) observeFailure() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.counters.Failures++
}

// observePass notes how a pass ended.
func (s *Sweeper) observePass(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.counters.Paused = errors.Is(err, ErrPaused)
	s.mu.counters.ClockSuspect = errors.Is(err, storage.ErrClockSuspect)
}
