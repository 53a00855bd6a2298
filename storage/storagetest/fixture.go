package storagetest

import (
	"encoding/binary"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// The suite's settings differ from the defaults, to catch a driver that ignores them.
const (
	testGrace     = 7 * time.Minute
	testLease     = 40 * time.Second
	testWindow    = 2 * time.Hour
	testRetention = 5 * time.Hour
	testTenant    = claim.TenantID(7)
)

// env is the fixture of one test case. Its methods call the store, and fail the test on an error or
// a malformed result.
type env struct {
	T
	clock *Clock
	store storage.Store
	grace time.Duration
}

func newEnv(t T, open Opener) *env {
	t.Helper()
	e := &env{T: t, clock: NewClock(Start), grace: testGrace}
	e.store = open(t, e.clock, e.grace)
	return e
}

func (e *env) now() claim.Time { return claim.FromTime(e.clock.Now()) }

func (e *env) goTo(at claim.Time) { e.clock.Set(at.Std()) }

func testPolicy() claim.Policy {
	return claim.Policy{
		Window: testWindow, Retention: testRetention, HoldMax: 3 * time.Hour, ResultBytesMax: 64 << 10,
	}
}

func attempt(n int) claim.AttemptID {
	var a claim.AttemptID
	a[0] = 0xa7
	binary.BigEndian.PutUint64(a[8:], uint64(n))
	return a
}

func key(event string) claim.Key {
	return claim.Key{Tenant: testTenant, Consumer: "inventory", EventID: event}
}

// request returns a claim for the given event ID by the n-th attempt.
func request(event string, n int) claim.Request {
	return requestFor(key(event), n)
}

func requestFor(k claim.Key, n int) claim.Request {
	return claim.Request{
		Key: k, Attempt: attempt(n), InsertBefore: claim.Never, Lease: testLease, Policy: testPolicy(),
		Digests: []claim.Digest{{Scheme: "raw-sha256", Value: []byte("digest of " + k.EventID)}},
		Caller:  claim.Caller{KeyID: "key", Worker: fmt.Sprint("worker-", n)},
	}
}

// result returns a small completion whose body and metadata contain name.
func result(name string) *claim.Completion {
	c := claim.Completion{
		Outcome: claim.Succeeded, ContentType: "text/plain",
		Metadata: []claim.Pair{{Name: "name", Value: name}}, Body: []byte("result " + name),
	}.Summed()
	return &c
}

func (e *env) insert(reqs ...claim.Request) []storage.Found {
	e.Helper()
	found, err := e.store.InsertOrGet(e.Context(), reqs)
	return checked(e, "InsertOrGet", reqs, func(r *claim.Request) claim.Key { return r.Key }, found, err)
}

func (e *env) get(keys ...claim.Key) []storage.Found {
	e.Helper()
	found, err := e.store.Get(e.Context(), keys)
	return checked(e, "Get", keys, func(k *claim.Key) claim.Key { return *k }, found, err)
}

func (e *env) transition(ts ...claim.Transition) []storage.Found {
	e.Helper()
	found, err := e.store.Transition(e.Context(), ts)
	return checked(e, "Transition", ts, func(t *claim.Transition) claim.Key { return t.Key }, found, err)
}

func (e *env) replace(swaps ...claim.Swap) []storage.Found {
	e.Helper()
	found, err := e.store.Replace(e.Context(), swaps)
	return checked(e, "Replace", swaps, func(s *claim.Swap) claim.Key { return s.Key }, found, err)
}

// checked verifies the rules common to all batch calls. There must be one result per item, with the
// right key, the current store time and no error.
func checked[I any](e *env, method string, items []I, key func(*I) claim.Key, found []storage.Found, err error) []storage.Found {
	e.Helper()
	if err != nil {
		e.Fatalf("%s: %v", method, err)
	}
	if len(found) != len(items) {
		e.Fatalf("%s returned %d items, want %d", method, len(found), len(items))
	}
	for i := range found {
		f := &found[i]
		switch {
		case f.Err != nil:
			e.Fatalf("%s, item %d: %v", method, i, f.Err)
		case f.Now != e.now():
			e.Fatalf("%s, item %d: store time is %v, want %v", method, i, f.Now.Std(), e.clock.Now())
		case f.Record.State != claim.Absent && f.Record.Key != key(&items[i]):
			e.Fatalf("%s, item %d: got %+v, want %+v", method, i, f.Record.Key, key(&items[i]))
		case f.Record.State == claim.Absent && !reflect.ValueOf(f.Record).IsZero():
			e.Fatalf("%s, item %d: absent, but the record is not zero: %+v", method, i, f.Record)
		case f.Applied && (method == "Get" || method == "InsertOrGet"):
			e.Fatalf("%s, item %d: unexpectedly reported as applied", method, i)
		}
	}
	return found
}

// granted inserts req, checks that it created a new record, and returns that record.
func (e *env) granted(req claim.Request) claim.Record {
	e.Helper()
	found := e.insert(req)[0]
	e.wantGrant(found.Record, claim.Fresh(&req, e.now(), 0))
	return found.Record
}

// mustApply checks that every item was applied, and returns the first record.
func (e *env) mustApply(found []storage.Found) claim.Record {
	e.Helper()
	for i := range found {
		if !found[i].Applied {
			e.Fatalf("item %d was not applied; stored is %s", i, show(found[i].Record))
		}
	}
	return found[0].Record
}

func (e *env) wantRecord(got, want claim.Record) {
	if !SameRecord(got, want) {
		e.Helper() // it walks the stack, which costs more than the comparison
		e.Fatalf("got  %s\nwant %s", show(got), show(want))
	}
}

// wantGrant is like wantRecord, but allows a larger fencing token than expected, because a store
// may raise tokens to a minimum value.
func (e *env) wantGrant(got, want claim.Record) {
	want.Fence = max(want.Fence, got.Fence)
	if !SameRecord(got, want) {
		e.Helper()
		e.wantRecord(got, want)
	}
}

func (e *env) wantStored(want claim.Record) {
	e.Helper()
	e.wantRecord(e.get(want.Key)[0].Record, want)
}

func (e *env) wantAbsent(keys ...claim.Key) {
	e.Helper()
	for i, f := range e.get(keys...) {
		if f.Record.State != claim.Absent {
			e.Fatalf("%+v should be absent, is %s", keys[i], show(f.Record))
		}
	}
}

func complete(rec claim.Record, c *claim.Completion) claim.Transition {
	return claim.Transition{Kind: claim.Complete, Key: rec.Key, Attempt: rec.AttemptID, Fence: rec.Fence, Completion: c}
}

func release(rec claim.Record) claim.Transition {
	return claim.Transition{Kind: claim.Release, Key: rec.Key, Attempt: rec.AttemptID, Fence: rec.Fence}
}

func abandon(rec claim.Record) claim.Transition {
	return claim.Transition{Kind: claim.Abandon, Key: rec.Key, Attempt: rec.AttemptID}
}

func extend(rec claim.Record, by time.Duration) claim.Transition {
	return claim.Transition{Kind: claim.Extend, Key: rec.Key, Attempt: rec.AttemptID, Fence: rec.Fence, Lease: by}
}

func swapOf(kind claim.SwapKind, rec claim.Record, req *claim.Request) claim.Swap {
	return claim.NewSwap(kind, &rec, req)
}

// show formats a record without its result body.
func show(r claim.Record) string {
	if r.State == claim.Absent {
		return "ABSENT"
	}
	completion := "none"
	if c := r.Completion; c != nil {
		completion = fmt.Sprintf("{outcome %d, omitted %d, %q, %q, %d bytes, sum %x}",
			c.Outcome, c.Omitted, c.ContentType, c.Metadata, len(c.Body), c.Sum[:4])
	}
	r.Completion = nil
	return fmt.Sprintf("%s %+v completion %s", r.State, r, completion)
}

func manyRequests(n int) []claim.Request {
	reqs := make([]claim.Request, n)
	for i := range reqs {
		reqs[i] = request(fmt.Sprintf("event-%04d", i), i)
	}
	return reqs
}

// wantError checks that a store call as a whole, not just one of its items, fails with the given
// error.
func wantError(e *env, sentinel error, call func() ([]storage.Found, error)) {
	e.Helper()
	found, err := call()
	if !errors.Is(err, sentinel) {
		e.Fatalf("got %d items and error %v, want %v", len(found), err, sentinel)
	}
}

// pseudorandomBytes returns n pseudorandom bytes, which do not compress and which expose offset errors.
func pseudorandomBytes(n, seed int) []byte {
	out := make([]byte, n)
	x := uint32(seed)*2654435761 + 1
	for i := range out {
		x ^= x << 13
		x ^= x >> 17
		x ^= x << 5
		out[i] = byte(x)
	}
	return out
}

// pagesMax stops a test whose cursor makes no progress.
const pagesMax = 10_000

// garbageCursors returns cursors that every store must reject.
func garbageCursors() [][]byte {
	return [][]byte{[]byte("x"), []byte("garbage"), {0}, {0xff}, slices.Repeat([]byte{0xff}, 64), slices.Repeat([]byte("a"), 4096)}
}

func (e *env) shards() int {
	e.Helper()
	stats, err := e.store.Stats(e.Context())
	if err != nil {
		e.Fatalf("Stats: %v", err)
	}
	return stats.Shards
}
