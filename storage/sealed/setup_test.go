package sealed

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/goleak"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/pebble"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

func TestMain(m *testing.M) {
	storagetest.SetChecks(storagetest.Share(10))
	goleak.VerifyTestMain(m)
}

// derivedKeys derives a key for any tenant and consumer, even one that a registry would reject.
type derivedKeys struct{}

func (derivedKeys) DataKey(_ context.Context, tenant claim.TenantID, consumer string) (DataKey, error) {
	return derivedKey(tenant, consumer, 7), nil
}

func (derivedKeys) Open(_ context.Context, tenant claim.TenantID, consumer string, id uint32) (DataKey, error) {
	return derivedKey(tenant, consumer, id), nil
}

func (derivedKeys) LastShred(claim.TenantID, string) claim.Time { return 0 }

func derivedKey(tenant claim.TenantID, consumer string, id uint32) DataKey {
	return NewDataKey(id, sha256.Sum256(fmt.Appendf(nil, "%d %q %d", tenant, consumer, id)))
}

// fakeKMS is a key-encryption key (KEK) whose service can fail or hang.
type fakeKMS struct {
	*LocalKEK
	calls atomic.Int64

	mu struct {
		sync.Mutex
		err   error
		stall bool
	}
}

func newFakeKMS(id string) *fakeKMS {
	key := sha256.Sum256([]byte("kms " + id))
	k, err := NewLocalKEK(id, key[:])
	if err != nil {
		panic(err)
	}
	return &fakeKMS{LocalKEK: k}
}

var errKMS = errors.New("the service says no")

// setFailure makes every later call return err, or hang until it is canceled if stall is set.
func (k *fakeKMS) setFailure(err error, stall bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.err, k.mu.stall = err, stall
}

func (k *fakeKMS) injectedFailure(ctx context.Context) error {
	k.calls.Add(1)
	k.mu.Lock()
	err, stall := k.mu.err, k.mu.stall
	k.mu.Unlock()
	if stall {
		<-ctx.Done()
		return ctx.Err()
	}
	return err
}

func (k *fakeKMS) Wrap(ctx context.Context, plain, aad []byte) ([]byte, error) {
	if err := k.injectedFailure(ctx); err != nil {
		return nil, err
	}
	return k.LocalKEK.Wrap(ctx, plain, aad)
}

func (k *fakeKMS) Unwrap(ctx context.Context, wrapped, aad []byte) ([]byte, error) {
	if err := k.injectedFailure(ctx); err != nil {
		return nil, err
	}
	return k.LocalKEK.Unwrap(ctx, wrapped, aad)
}

// fixture is an encrypting store over an in-memory model. Tenants 1 and 2 each declare the
// consumer "own", which therefore has its own data key. Other consumers use their tenant's key.
type fixture struct {
	*Store
	t        testing.TB
	clock    *storagetest.Clock
	rawStore *storagetest.Model
	reg      registry.Registry
	ring     *Ring
	kms      *fakeKMS
	log      *bytes.Buffer
}

func newFixture(t testing.TB) *fixture {
	t.Helper()
	b := &fixture{t: t, clock: storagetest.NewClock(storagetest.Start), kms: newFakeKMS("kms-1"), log: &bytes.Buffer{}}
	b.rawStore = storagetest.NewModel(b.clock.Now, time.Minute)
	b.reg = storagetest.NewRegistryModel(b.clock.Now)
	c := registry.Change{ID: registry.ID{1}, Audit: []registry.AuditEntry{{Actor: "test", Action: "setup"}}}
	for id := range claim.TenantID(2) {
		c.Tenants = append(c.Tenants, registry.Put(registry.Tenant{ID: id + 1, Name: fmt.Sprint("t", id+1), State: registry.TenantActive}))
		c.Consumers = append(c.Consumers, registry.Put(registry.Consumer{Tenant: id + 1, Name: "own", Note: "keep"}))
	}
	b.apply(c)
	b.ring = b.newRing(b.kms)
	b.Store = b.storeWithKeys(b.ring)
	return b
}

func (b *fixture) apply(c registry.Change) {
	b.t.Helper()
	if _, err := b.reg.Apply(b.t.Context(), c); err != nil {
		b.t.Fatal(err)
	}
}

// newRing returns the key ring (the cache of data keys) of another server that shares the registry.
func (b *fixture) newRing(keks ...KEK) *Ring {
	b.t.Helper()
	r, err := NewRing(RingConfig{
		Registry: b.reg, KEKs: keks, Clock: b.clock.Now, CallTimeout: time.Second, RetryAfter: 2 * time.Second,
		Logger: slog.New(slog.NewTextHandler(b.log, nil)),
	})
	if err != nil {
		b.t.Fatal(err)
	}
	b.reloadRing(r)
	return r
}

func (b *fixture) reloadRing(r *Ring) {
	b.t.Helper()
	c, err := b.reg.Load(b.t.Context(), 0)
	if err != nil {
		b.t.Fatal(err)
	}
	r.Update(c)
}

// storeWithKeys returns an encrypting store over the same records, with other keys.
func (b *fixture) storeWithKeys(keys KeyRing) *Store {
	b.t.Helper()
	s, err := New(Config{Store: b.rawStore, Keys: keys})
	if err != nil {
		b.t.Fatal(err)
	}
	return s
}

func key(tenant claim.TenantID, consumer, event string) claim.Key {
	return claim.Key{Tenant: tenant, Consumer: consumer, EventID: event}
}

func attempt(n int) (a claim.AttemptID) {
	a[0] = 0xa7
	binary.BigEndian.PutUint64(a[8:], uint64(n))
	return a
}

// request returns a claim of k by attempt number n.
func request(k claim.Key, n int) claim.Request {
	return claim.Request{
		Key: k, Attempt: attempt(n), InsertBefore: claim.Never, Lease: time.Minute,
		Policy: claim.Policy{Window: time.Hour, Retention: 2 * time.Hour, HoldMax: time.Hour, ResultBytesMax: claim.ResultBytesMax},
	}
}

func successWithBody(body string) *claim.Completion {
	c := claim.Completion{
		Outcome: claim.Succeeded, ContentType: "text/plain", Metadata: []claim.Pair{{Name: "n", Value: "v"}}, Body: []byte(body),
	}.Summed()
	return &c
}

// claimAndComplete claims k, completes it with c, and returns the resulting record.
func (b *fixture) claimAndComplete(s *Store, k claim.Key, c *claim.Completion) claim.Record {
	b.t.Helper()
	rec := b.onlyRecord(s.InsertOrGet(b.t.Context(), []claim.Request{request(k, 1)}))
	f := b.onlyRecord(s.Transition(b.t.Context(), []claim.Transition{completeTransition(&rec, c)}))
	if !f.Completion.Same(c) || !bytes.Equal(f.Completion.Body, c.Body) {
		b.t.Fatalf("completion = %+v, want %+v", f.Completion, c)
	}
	return f
}

func completeTransition(rec *claim.Record, c *claim.Completion) claim.Transition {
	return claim.Transition{Kind: claim.Complete, Key: rec.Key, Attempt: rec.AttemptID, Fence: rec.Fence, Completion: c}
}

// onlyRecord returns the record of a successful response with one item.
func (b *fixture) onlyRecord(found []storage.Found, err error) claim.Record {
	b.t.Helper()
	if err != nil || len(found) != 1 || found[0].Err != nil {
		b.t.Fatalf("got %v, %+v; want one item and no error", err, found)
	}
	return found[0].Record
}

func (b *fixture) get(s storage.Store, k claim.Key) storage.Found {
	b.t.Helper()
	found, err := s.Get(b.t.Context(), []claim.Key{k})
	if err != nil || len(found) != 1 {
		b.t.Fatalf("Get = %v, %d items; want one item", err, len(found))
	}
	return found[0]
}

// wantResult checks that a read of k returns c.
func (b *fixture) wantResult(s storage.Store, k claim.Key, c *claim.Completion) {
	b.t.Helper()
	if f := b.get(s, k); f.Err != nil || !f.Record.Completion.Same(c) || !bytes.Equal(f.Record.Completion.Body, c.Body) || f.Record.Completion.Omitted != c.Omitted {
		b.t.Fatalf("Get = %v, %+v, want %+v", f.Err, f.Record.Completion, c)
	}
}

// wantShredded checks that a read returns c without its body, marked as shredded (its key was
// destroyed), and that another attempt is a duplicate.
func (b *fixture) wantShredded(s *Store, k claim.Key, c *claim.Completion) {
	b.t.Helper()
	f := b.get(s, k)
	if got := f.Record.Completion; f.Err != nil || got == nil || got.Omitted != claim.Shredded || got.Body != nil ||
		len(got.Metadata) != 0 || got.ContentType != c.ContentType || got.Outcome != c.Outcome || got.Sum == c.Sum {
		b.t.Fatalf("Get = %v, %+v; want a shredded completion without body, metadata or digest", f.Err, f.Record.Completion)
	}
	again := request(k, 99)
	rec := b.onlyRecord(s.InsertOrGet(b.t.Context(), []claim.Request{again}))
	step := claim.Decide(&rec, &again, claim.FromTime(b.clock.Now()))
	if step.Answer.Decision != claim.Duplicate || step.Answer.Completion.Omitted != claim.Shredded {
		b.t.Fatalf("decision for another attempt = %+v, want a duplicate with a shredded result", step)
	}
}

// wantUnreadable checks that Get, List and another attempt all see k as completed with an
// unreadable body. It returns the completion from Get.
func (b *fixture) wantUnreadable(s *Store, k claim.Key) *claim.Completion {
	b.t.Helper()
	check := func(what string, c *claim.Completion) {
		b.t.Helper()
		if c == nil || c.Omitted != claim.Unreadable || c.Body != nil || c.Outcome == claim.NoOutcome {
			b.t.Fatalf("%s: completion = %+v, want an outcome with an unreadable body", what, c)
		}
	}
	f := b.get(s, k)
	if f.Err != nil || f.Record.State != claim.Completed {
		b.t.Fatalf("Get = %v, %+v; want a completed record", f.Err, f.Record)
	}
	check("read", f.Record.Completion)
	page, err := s.List(b.t.Context(), storage.List{Tenant: k.Tenant, Consumer: k.Consumer, Prefix: k.EventID, Limit: 1})
	if err != nil || len(page.Records) != 1 {
		b.t.Fatalf("List = %v, %+v; want one record", err, page)
	}
	check("listed", page.Records[0].Completion)
	again := request(k, 99)
	rec := b.onlyRecord(s.InsertOrGet(b.t.Context(), []claim.Request{again}))
	step := claim.Decide(&rec, &again, claim.FromTime(b.clock.Now()))
	if step.Answer.Decision != claim.Duplicate || step.Answer.OwnAttempt {
		b.t.Fatalf("decision for another attempt = %+v, want a duplicate", step)
	}
	check("another attempt", step.Answer.Completion)
	return f.Record.Completion
}

// wantResendAccepted checks that the attempt that completed rec can resend c, as a completion and
// as a one-shot claim (claim and completion in one call), and that another attempt cannot.
func (b *fixture) wantResendAccepted(s *Store, rec *claim.Record, c *claim.Completion) {
	b.t.Helper()
	again := completeTransition(rec, c)
	found := b.onlyRecord(s.Transition(b.t.Context(), []claim.Transition{again}))
	if reply, more := again.Explain(&found, claim.FromTime(b.clock.Now())); more || reply.Status != claim.OK {
		b.t.Errorf("resent completion = %+v, want OK", reply)
	}
	oneShot := request(rec.Key, 0)
	oneShot.Attempt, oneShot.Record = rec.AttemptID, c
	found = b.onlyRecord(s.InsertOrGet(b.t.Context(), []claim.Request{oneShot}))
	if a := claim.Decide(&found, &oneShot, claim.FromTime(b.clock.Now())).Answer; a.Decision != claim.Granted || !a.Recorded {
		b.t.Errorf("resent one-shot claim = %+v, want granted and recorded", a)
	}
	otherAttempt := again
	otherAttempt.Attempt = attempt(98)
	found = b.onlyRecord(s.Transition(b.t.Context(), []claim.Transition{otherAttempt}))
	if reply, _ := otherAttempt.Explain(&found, claim.FromTime(b.clock.Now())); reply.Status != claim.Stale {
		b.t.Errorf("completion by another attempt = %+v, want Stale", reply)
	}
}

func openPebble(t storagetest.T, fs vfs.FS, clock func() time.Time, grace time.Duration) *pebble.Store {
	t.Helper()
	s, err := pebble.Open(pebble.Config{
		Dir: "store", FS: fs, Clock: clock, SweepGrace: grace, CacheBytes: 1 << 20, LogSegmentBytes: 64 << 10,
		MemTableBytes: 16 << 10, FilterKeysMin: 1 << 10, Fatal: func(message string) { panic(message) },
	})
	if err != nil {
		t.Fatalf("open: %v", err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil && !errors.Is(err, storage.ErrClosed) {
			t.Errorf("close: %v", err)
		}
	})
	return s
}

// createTenantOne creates tenant 1 with the consumer "own".
func createTenantOne() registry.Change {
	return registry.Change{
		ID: registry.ID{1}, Audit: []registry.AuditEntry{{Actor: "test", Action: "setup"}},
		Tenants:   []registry.Write[registry.Tenant]{registry.Put(registry.Tenant{ID: 1, Name: "t", State: registry.TenantActive})},
		Consumers: []registry.Write[registry.Consumer]{registry.Put(registry.Consumer{Tenant: 1, Name: "own"})},
	}
}

func listTenant(tenant claim.TenantID) storage.List { return storage.List{Tenant: tenant, Limit: 100} }
