// Package clocktest holds the clock-jump scenarios that both the embedded store and the SQL store
// must pass.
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

// The lease and retention of every test claim, and the size of a clock jump. A jump is longer than
// the retention.
const (
	Lease     = 30 * time.Minute
	Retention = claim.RetentionDefault
	JumpSize  = 5 * 24 * time.Hour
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

// Fixture is one scenario's host and its running store.
type Fixture struct {
	Host
	Store
	t        *testing.T
	attempts byte
	grants   map[string]claim.Transition // the latest grant of each event
}

// New starts a store on h.
func New(t *testing.T, h Host) *Fixture {
	t.Helper()
	return &Fixture{Host: h, Store: h.Start(), t: t, grants: map[string]claim.Transition{}}
}

// Must ends the test on an error.
func (f *Fixture) Must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// Restart stops the store, moves its wall clock and starts it again.
func (f *Fixture) Restart(jump time.Duration) {
	f.t.Helper()
	f.Must(f.Close())
	f.Jump(jump)
	f.Store = f.Start()
}

// Recorded is an option for Expect that claims and completes the event in one request. The result
// is large enough to be stored separately from its record.
func Recorded(r *claim.Request) { r.Record = result() }

func result() *claim.Completion {
	c := claim.Completion{Outcome: claim.Succeeded, Body: make([]byte, 5<<10)}.Summed()
	return &c
}

// Expect claims an event with a new attempt and checks the decision. Pass claim.Undecided to expect
// storage.ErrClockSuspect. A grant must have a larger fencing token than the event's previous
// grant.
func (f *Fixture) Expect(event string, want claim.Decision, options ...func(*claim.Request)) claim.Answer {
	f.t.Helper()
	f.attempts++
	r := claim.Request{
		Key: claim.Key{Tenant: 1, Consumer: "c", EventID: event}, Attempt: claim.AttemptID{f.attempts},
		InsertBefore: claim.Never, Lease: Lease, Policy: claim.DefaultPolicy(),
	}
	for _, set := range options {
		set(&r)
	}
	answers, err := storagetest.Claim(f.t.Context(), f.Store, []claim.Request{r})
	if want == claim.Undecided && errors.Is(err, storage.ErrClockSuspect) {
		return claim.Answer{}
	}
	f.Must(err)
	a := answers[0]
	if a.Decision != want || max(a.Lease, a.RetryAfter) > Lease || a.Age < 0 {
		f.t.Fatalf("%s: answer = %+v, want %v with no duration above the lease and no negative age", event, a, want)
	}
	if want != claim.Granted {
		return a
	}
	if last := f.grants[event].Fence; a.Fence <= last {
		f.t.Errorf("%s: token %d, want above the previous %d", event, a.Fence, last)
	}
	f.grants[event] = claim.Transition{Key: r.Key, Attempt: r.Attempt, Fence: a.Fence, Lease: Lease}
	return a
}

// ApplyTransition completes, extends or releases an event's latest grant.
func (f *Fixture) ApplyTransition(event string, kind claim.TransitionKind) {
	f.t.Helper()
	t := f.grants[event]
	if t.Kind = kind; kind == claim.Complete {
		t.Completion = result()
	}
	replies, err := storagetest.Move(f.t.Context(), f.Store, []claim.Transition{t})
	f.Must(err)
	if r := replies[0]; r.Status != claim.OK || kind == claim.Extend && (r.Lease-Lease).Abs() > time.Minute {
		f.t.Fatalf("%s: reply = %+v, want OK, and a full lease after Extend", event, r)
	}
}

// SweepAll sweeps every shard and returns the number of deleted records.
func (f *Fixture) SweepAll() (deleted int) {
	f.t.Helper()
	stats, err := f.Stats(f.t.Context())
	f.Must(err)
	for shard := range stats.Shards {
		swept, err := f.Sweep(f.t.Context(), storage.Sweep{Shard: shard, Limit: storage.SweepLimitMax})
		if errors.Is(err, storage.ErrClockSuspect) {
			break
		}
		f.Must(err)
		deleted += swept.Deleted
	}
	return deleted
}
