package storagetest

import (
	"context"
	"sync"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Call describes a store call that is about to run, so that a Hook can choose a fault for it.
type Call struct {
	Method Method
	Index  int // how many calls of this method came before
	Keys   []claim.Key
}

// Fault describes the failure to inject into one call. The zero value injects none.
type Fault struct {
	// Before fails the call before it reaches the store. Use an error that means "not applied":
	// storage.ErrUnavailable, ErrFull or ErrClockSuspect.
	Before error
	// After fails the call after the store has run it, like a lost reply. Use storage.ErrUnknown.
	After error
	// Withhold and Lose are like Before and After for single items, by index in the batch.
	Withhold, Lose map[int]error
	// Then runs after the store call and before its return, to add a delay or a competing write.
	Then func()
}

// Hook chooses the fault for a call. It runs on the caller's goroutine without a lock, and may
// block.
type Hook func(ctx context.Context, c Call) Fault

// Faulty is a store decorator that injects faults into all methods but Close, Stats and Ready.
type Faulty struct {
	storage.Store
	hook Hook

	mu struct {
		sync.Mutex
		calls map[Method]int
	}
}

// NewFaulty wraps store, and calls hook before every call.
func NewFaulty(store storage.Store, hook Hook) *Faulty {
	f := &Faulty{Store: store, hook: hook}
	f.mu.calls = map[Method]int{}
	return f
}

// FaultAt returns a hook that injects fault into the call of m with the given zero-based index.
func FaultAt(m Method, index int, fault Fault) Hook {
	return func(_ context.Context, c Call) Fault {
		if c.Method == m && c.Index == index {
			return fault
		}
		return Fault{}
	}
}

func (f *Faulty) nextFault(ctx context.Context, m Method, keys []claim.Key) Fault {
	f.mu.Lock()
	index := f.mu.calls[m]
	f.mu.calls[m]++
	f.mu.Unlock()
	return f.hook(ctx, Call{Method: m, Index: index, Keys: keys})
}

// InsertOrGet implements storage.Store.
func (f *Faulty) InsertOrGet(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	return faultyBatch(ctx, f, InsertOrGet, reqs, func(r *claim.Request) claim.Key { return r.Key }, f.Store.InsertOrGet)
}

// Get implements storage.Store.
func (f *Faulty) Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error) {
	return faultyBatch(ctx, f, Get, keys, func(k *claim.Key) claim.Key { return *k }, f.Store.Get)
}

// Transition implements storage.Store.
func (f *Faulty) Transition(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	return faultyBatch(ctx, f, Transition, ts, func(t *claim.Transition) claim.Key { return t.Key }, f.Store.Transition)
}

// Replace implements storage.Store.
func (f *Faulty) Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error) {
	return faultyBatch(ctx, f, Replace, swaps, func(s *claim.Swap) claim.Key { return s.Key }, f.Store.Replace)
}

func faultyBatch[I any](ctx context.Context, f *Faulty, m Method, items []I, key func(*I) claim.Key,
	call func(context.Context, []I) ([]storage.Found, error),
) ([]storage.Found, error) {
	keys := make([]claim.Key, len(items))
	for i := range items {
		keys[i] = key(&items[i])
	}
	fault := f.nextFault(ctx, m, keys)
	if fault.Before != nil {
		return nil, fault.Before
	}
	var sent []I
	var indexes []int
	out := make([]storage.Found, len(items))
	for i := range items {
		if err := fault.Withhold[i]; err != nil {
			out[i] = storage.Found{Err: err}
			continue
		}
		sent, indexes = append(sent, items[i]), append(indexes, i)
	}
	found, err := call(ctx, sent)
	if fault.Then != nil {
		fault.Then()
	}
	if err != nil {
		return nil, err
	}
	if fault.After != nil {
		return nil, fault.After
	}
	for i := range found {
		out[indexes[i]] = found[i]
		if err := fault.Lose[indexes[i]]; err != nil {
			out[indexes[i]] = storage.Found{Err: err}
		}
	}
	return out, nil
}

// faultyCall injects a fault into a call that is not a batch.
func faultyCall[R any](ctx context.Context, f *Faulty, m Method, call func() (R, error)) (R, error) {
	var none R
	fault := f.nextFault(ctx, m, nil)
	if fault.Before != nil {
		return none, fault.Before
	}
	r, err := call()
	if fault.Then != nil {
		fault.Then()
	}
	if err == nil && fault.After != nil {
		return none, fault.After
	}
	return r, err
}

// Sweep implements storage.Store.
func (f *Faulty) Sweep(ctx context.Context, s storage.Sweep) (storage.Swept, error) {
	return faultyCall(ctx, f, SweepStep, func() (storage.Swept, error) { return f.Store.Sweep(ctx, s) })
}

// Lapsed implements storage.Store.
func (f *Faulty) Lapsed(ctx context.Context, step storage.LapseStep) (storage.Lapses, error) {
	return faultyCall(ctx, f, LapsedStep, func() (storage.Lapses, error) { return f.Store.Lapsed(ctx, step) })
}

// List implements storage.Store.
func (f *Faulty) List(ctx context.Context, l storage.List) (storage.Page, error) {
	return faultyCall(ctx, f, ListPage, func() (storage.Page, error) { return f.Store.List(ctx, l) })
}

// Tally implements storage.Store.
func (f *Faulty) Tally(ctx context.Context, step storage.TenantStep) (storage.Tallied, error) {
	return faultyCall(ctx, f, TallyStep, func() (storage.Tallied, error) { return f.Store.Tally(ctx, step) })
}

// Purge implements storage.Store.
func (f *Faulty) Purge(ctx context.Context, step storage.TenantStep) (storage.Purged, error) {
	return faultyCall(ctx, f, PurgeStep, func() (storage.Purged, error) { return f.Store.Purge(ctx, step) })
}

// Scan implements storage.Store.
func (f *Faulty) Scan(ctx context.Context, each func(claim.Key) error) error {
	_, err := faultyCall(ctx, f, Scan, func() (struct{}, error) { return struct{}{}, f.Store.Scan(ctx, each) })
	return err
}
