package arbiter

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// fixture is a running arbiter over the in-memory model store, with a manual clock.
type fixture struct {
	*Arbiter
	t     *testing.T
	clock *storagetest.Clock
	store *hookedStore
	stop  func() // cancels Run and waits for it; idempotent
}

func newFixture(t *testing.T, edit ...func(*Config)) *fixture {
	t.Helper()
	clock := storagetest.NewClock(time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC))
	r := newFixtureWithClock(t, clock.Now, edit...)
	r.clock = clock
	return r
}

func newFixtureWithClock(t *testing.T, now func() time.Time, edit ...func(*Config)) *fixture {
	t.Helper()
	store := &hookedStore{Store: storagetest.NewModel(now, claim.SweepGrace)}
	cfg := Config{Store: store}
	for _, e := range edit {
		e(&cfg)
	}
	a, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- a.Run(ctx) }()
	<-a.Started()
	r := &fixture{Arbiter: a, t: t, store: store}
	r.stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(r.stop)
	return r
}

// hookedStore counts store calls, and lets a test delay or fail them.
type hookedStore struct {
	storage.Store
	before      atomic.Pointer[func(ctx context.Context, method string) error]
	after       atomic.Pointer[func(method string, found []storage.Found) error]
	inserts     counter
	gets        counter
	transitions counter
	swaps       counter
}

type counter struct{ calls, items atomic.Int64 }

// onCall runs f before each store call. If f fails, the call returns that error and applies nothing.
func (h *hookedStore) onCall(f func(ctx context.Context, method string) error) { h.before.Store(&f) }

// onReturn runs f after each store call. If f fails, its error replaces the call's result.
func (h *hookedStore) onReturn(f func(method string, found []storage.Found) error) { h.after.Store(&f) }

func callWithHooks[I any](ctx context.Context, h *hookedStore, method string, c *counter, items []I,
	call func(context.Context, []I) ([]storage.Found, error),
) ([]storage.Found, error) {
	c.calls.Add(1)
	c.items.Add(int64(len(items)))
	if f := h.before.Load(); f != nil {
		if err := (*f)(ctx, method); err != nil {
			return nil, err
		}
	}
	found, err := call(ctx, items)
	if f := h.after.Load(); f != nil && err == nil {
		if err := (*f)(method, found); err != nil {
			return nil, err
		}
	}
	return found, err
}

func (h *hookedStore) InsertOrGet(ctx context.Context, reqs []claim.Request) ([]storage.Found, error) {
	return callWithHooks(ctx, h, "InsertOrGet", &h.inserts, reqs, h.Store.InsertOrGet)
}

func (h *hookedStore) Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error) {
	return callWithHooks(ctx, h, "Get", &h.gets, keys, h.Store.Get)
}

func (h *hookedStore) Transition(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	return callWithHooks(ctx, h, "Transition", &h.transitions, ts, h.Store.Transition)
}

func (h *hookedStore) Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error) {
	return callWithHooks(ctx, h, "Replace", &h.swaps, swaps, h.Store.Replace)
}

// roundTrips returns the total number of store calls.
func (h *hookedStore) roundTrips() int64 {
	return h.inserts.calls.Load() + h.gets.calls.Load() + h.transitions.calls.Load() + h.swaps.calls.Load()
}

func attempt(n int) claim.AttemptID { return claim.AttemptID{0xA7, byte(n >> 8), byte(n)} }

func key(event string) claim.Key {
	return claim.Key{Tenant: 7, Consumer: "inventory", EventID: event}
}

func claimRequest(event string, attemptNumber int) claim.Request {
	return claim.Request{
		Key: key(event), Attempt: attempt(attemptNumber), InsertBefore: claim.Never,
		Lease: claim.LeaseDefault, Policy: claim.DefaultPolicy(),
	}
}

func completion(text string) *claim.Completion {
	c := claim.Completion{Outcome: claim.Succeeded, ContentType: "text/plain", Body: []byte(text)}.Summed()
	return &c
}

func (r *fixture) mustClaim(req claim.Request) Answered {
	r.t.Helper()
	got := r.ClaimOne(r.t.Context(), req)
	if got.Err != nil {
		r.t.Fatalf("claim %s: %v", req.Key.EventID, got.Err)
	}
	return got
}

// mustGrant claims the event and fails the test unless the claim is granted.
func (r *fixture) mustGrant(req claim.Request) Answered {
	r.t.Helper()
	got := r.mustClaim(req)
	if got.Decision != claim.Granted {
		r.t.Fatalf("claim %s: got %v, want GRANTED", req.Key.EventID, got.Decision)
	}
	return got
}

func (r *fixture) mustTransition(kind claim.TransitionKind, req claim.Request, fence claim.Fence) Replied {
	r.t.Helper()
	got := r.Transition(r.t.Context(), []claim.Transition{newTransition(kind, req, fence)})
	if got[0].Err != nil {
		r.t.Fatalf("transition %s: %v", req.Key.EventID, got[0].Err)
	}
	return got[0]
}

func newTransition(kind claim.TransitionKind, req claim.Request, fence claim.Fence) claim.Transition {
	t := claim.Transition{Kind: kind, Key: req.Key, Attempt: req.Attempt, Fence: fence, Lease: time.Minute}
	if kind == claim.Complete {
		t.Completion = completion("done")
	}
	return t
}

// gate blocks store calls until the test closes the channel.
type gate chan struct{}

func (r *fixture) blockStore() gate {
	g := make(gate)
	r.store.onCall(func(context.Context, string) error { <-g; return nil })
	return g
}

// claimAsync claims in a new goroutine.
func (r *fixture) claimAsync(ctx context.Context, reqs ...claim.Request) <-chan []Answered {
	got := make(chan []Answered, 1)
	go func() { got <- r.Claim(ctx, reqs) }()
	return got
}

// storedRecord reads the store directly, bypassing the arbiter and the hooks.
func (r *fixture) storedRecord(k claim.Key) claim.Record {
	r.t.Helper()
	found, err := r.store.Store.Get(r.t.Context(), []claim.Key{k})
	if err != nil {
		r.t.Fatal(err)
	}
	return found[0].Record
}

// decisions lists the decisions in order, each followed by a space.
func decisions(got []Answered) string {
	var s string
	for i := range got {
		s += fmt.Sprintf("%v ", got[i].Decision)
	}
	return s
}
