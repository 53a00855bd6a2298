// Package clocktest holds the clock-jump scenarios that both drivers must pass.
package clocktest

import (
	"errors"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storetime"
)

// The policy of every claim, and the size of a jump, which exceeds the retention.
const (
	Lease     = 30 * time.Minute
	Retention = claim.RetentionDefault
	Far       = 5 * 24 * time.Hour
)

// Store is the driver under test.
type Store interface {
	storage.Store
	storetime.Keeper
	Registry() registry.Registry
}

// Host controls a store's clocks.
type Host interface {
	Start() Store
	Jump(time.Duration) // moves the store's wall clock only
	Pass(time.Duration) // moves all clocks
}

// World is one scenario's host and its running store.
type World struct {
	Host
	Store
	t        *testing.T
	attempts byte
	grants   map[string]claim.Transition // the latest grant of each event
}

// New starts a store on h.
func New(t *testing.T, h Host) *World {
	t.Helper()
	return &World{Host: h, Store: h.Start(), t: t, grants: map[string]claim.Transition{}}
}

// Must ends the test on an error.
func (w *World) Must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// Restart stops the store, moves its wall clock and starts it again.
func (w *World) Restart(jump time.Duration) {
	w.t.Helper()
	w.Must(w.Close())
	w.Jump(jump)
	w.Store = w.Start()
}

// Recorded makes a claim complete at once. Its result is stored out of line.
func Recorded(r *claim.Request) { r.Record = result() }

func result() *claim.Completion {
	c := claim.Completion{Outcome: claim.Succeeded, Body: make([]byte, 5<<10)}.Summed()
	return &c
}

// Expect claims an event with a new attempt. claim.Undecided stands for
// storage.ErrClockSuspect. A grant must have a larger token than the event's last.
func (w *World) Expect(event string, want claim.Decision, options ...func(*claim.Request)) {
	w.t.Helper()
	w.attempts++
	r := claim.Request{
		Key: claim.Key{Tenant: 1, Consumer: "c", EventID: event}, Attempt: claim.AttemptID{w.attempts},
		InsertBefore: claim.Never, Lease: Lease, Policy: claim.DefaultPolicy(),
	}
	for _, set := range options {
		set(&r)
	}
	answers, err := storagetest.Claim(w.t.Context(), w.Store, []claim.Request{r})
	if want == claim.Undecided && errors.Is(err, storage.ErrClockSuspect) {
		return
	}
	w.Must(err)
	a := answers[0]
	if a.Decision != want || max(a.Lease, a.RetryAfter) > Lease || a.Age < 0 {
		w.t.Fatalf("%s: %+v, want %v", event, a, want)
	}
	if want != claim.Granted {
		return
	}
	if last := w.grants[event].Fence; a.Fence <= last {
		w.t.Errorf("%s: token %d after %d", event, a.Fence, last)
	}
	w.grants[event] = claim.Transition{Key: r.Key, Attempt: r.Attempt, Fence: a.Fence, Lease: Lease}
}

// Move completes, extends or releases an event's latest grant.
func (w *World) Move(event string, kind claim.TransitionKind) {
	w.t.Helper()
	t := w.grants[event]
	if t.Kind = kind; kind == claim.Complete {
		t.Completion = result()
	}
	replies, err := storagetest.Move(w.t.Context(), w.Store, []claim.Transition{t})
	w.Must(err)
	if r := replies[0]; r.Status != claim.OK || kind == claim.Extend && (r.Lease-Lease).Abs() > time.Minute {
		w.t.Fatalf("%s: %+v", event, r)
	}
}

// SweepAll sweeps every shard and returns the number of deleted records.
func (w *World) SweepAll() (deleted int) {
	w.t.Helper()
	stats, err := w.Stats(w.t.Context())
	w.Must(err)
	for shard := range stats.Shards {
		swept, err := w.Sweep(w.t.Context(), storage.Sweep{Shard: shard, Limit: storage.SweepLimitMax})
		if errors.Is(err, storage.ErrClockSuspect) {
			break
		}
		w.Must(err)
		deleted += swept.Deleted
	}
	return deleted
}
