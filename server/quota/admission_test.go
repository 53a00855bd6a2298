package quota

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

var _ Reader = (*arbiter.Arbiter)(nil)

// countingReader adapts a store to Reader and counts the lookups.
type countingReader struct {
	storage.Store
	reads int
}

func (s *countingReader) Lookup(ctx context.Context, keys []claim.Key) ([]storage.Found, error) {
	s.reads++
	var found []storage.Found
	for _, k := range keys { // one by one, because Get rejects repeated keys
		one, err := s.Get(ctx, []claim.Key{k})
		if err != nil {
			return nil, err
		}
		found = append(found, one...)
	}
	return found, nil
}

var seededAt = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// seededStore returns a store in which each event ID names the state of its record.
// "lapsed" means that the lease has expired. Attempt 1 created every record.
func seededStore(t *testing.T) *countingReader {
	t.Helper()
	clock := storagetest.NewClock(seededAt)
	s := &countingReader{Store: storagetest.NewModel(clock.Now, claim.SweepGrace)}
	insert := func(event string, edit func(*claim.Request)) claim.Record {
		r := claimRequest(event)
		edit(&r)
		found, err := s.InsertOrGet(t.Context(), []claim.Request{r})
		if err != nil {
			t.Fatal(err)
		}
		return found[0].Record
	}
	move := func(rec claim.Record, kind claim.TransitionKind) {
		tr := claim.Transition{Kind: kind, Key: rec.Key, Attempt: rec.AttemptID, Fence: rec.Fence, Completion: &claim.Completion{Outcome: claim.Succeeded}}
		if found, err := s.Transition(t.Context(), []claim.Transition{tr}); err != nil || !found[0].Applied {
			t.Fatalf("Transition = %v, %v, want it applied", found, err)
		}
	}
	long := func(r *claim.Request) { r.Lease = time.Hour }
	short := func(r *claim.Request) {
		r.Lease, r.Policy.Window, r.Policy.Retention = time.Second, time.Second, time.Second
	}
	move(insert("expired", short), claim.Complete)
	insert("lapsed", func(*claim.Request) {})
	insert("lapsed-hold", func(r *claim.Request) { r.Policy.Hold = true })
	insert("lapsed-capped", func(r *claim.Request) { r.Policy.AttemptsMax = 5 })
	move(insert("completed", long), claim.Complete)
	move(insert("released", long), claim.Release)
	insert("live", long)
	clock.Advance(time.Minute)
	return s
}

// The tenant has reached one quota at a time. Screen must refuse a claim only if
// granting it would add to that quota.
//
// An event is in doubt if its lease expired and its policy allows no further attempt, because
// it has Hold or has reached AttemptsMax ("capped"). A grant under such a policy may therefore add
// to the InDoubt quota. A one-shot claim carries its result, so it takes no lease. In the rows
// marked "own", the attempt that created the record claims again.
func TestFullQuotaRefusesOnlyClaimsThatWouldIncreaseIt(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		event     string
		edit      func(*claim.Request)
		refusedBy []What // the quotas that refuse the claim
	}{
		"absent":           {event: "absent", refusedBy: []What{LiveLeases, Keys, Bytes}},
		"absent, hold":     {event: "absent", edit: func(r *claim.Request) { r.Policy.Hold = true }, refusedBy: []What{LiveLeases, Keys, Bytes, InDoubt}},
		"absent, capped":   {event: "absent", edit: func(r *claim.Request) { r.Policy.AttemptsMax = 3 }, refusedBy: []What{LiveLeases, Keys, Bytes, InDoubt}},
		"absent, one-shot": {event: "absent", edit: func(r *claim.Request) { r.Record = &claim.Completion{}; r.Policy.Hold = true }, refusedBy: []What{Keys, Bytes}},
		"absent, too old":  {event: "absent", edit: func(r *claim.Request) { r.InsertBefore = 1 }},
		"expired":          {event: "expired", refusedBy: []What{LiveLeases, Keys, Bytes}},
		"duplicate":        {event: "completed"},
		"mismatch":         {event: "completed", edit: func(r *claim.Request) { r.Digests = []claim.Digest{{Scheme: "s", Value: []byte{1}}} }},
		"duplicate, own":   {event: "completed", edit: sameAttempt},
		"in progress":      {event: "live"},
		"in progress, own": {event: "live", edit: sameAttempt},
		"released":         {event: "released", refusedBy: []What{LiveLeases}},
		"released, own":    {event: "released", edit: sameAttempt},
		"lapsed":           {event: "lapsed", refusedBy: []What{LiveLeases}},
		"lapsed, own":      {event: "lapsed", edit: sameAttempt}, // a resend adds nothing
		"lapsed, in doubt": {event: "lapsed-hold"},
		// Recover takes an in-doubt event over, given the fencing token of its last grant.
		"recovery":                           {event: "lapsed-hold", edit: func(r *claim.Request) { r.Recover = claim.Fence(seededAt.UnixMicro()) }, refusedBy: []What{LiveLeases}},
		"lapsed, capped":                     {event: "lapsed-capped", refusedBy: []What{LiveLeases, InDoubt}},
		"lapsed, hold only in the new claim": {event: "lapsed", edit: func(r *claim.Request) { r.Policy.Hold = true }, refusedBy: []What{LiveLeases}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			store := seededStore(t)
			q, _ := newTestQuotas(t)
			q.Note(testTenant, Delta{Live: 10, Keys: 10, Bytes: 10, InDoubt: 10})
			for what, limits := range map[What]Limits{
				LiveLeases: {LiveLeases: 5}, Keys: {Keys: 10}, Bytes: {Bytes: 9}, InDoubt: {InDoubt: 10},
			} {
				r := claimRequest(row.event)
				r.Attempt = claim.AttemptID{2}
				if row.edit != nil {
					row.edit(&r)
				}
				s := q.Standing(testTenant, &limits, 1)
				if !s.Tight() {
					t.Fatalf("%v: Tight() = false, want true at the limit", what)
				}
				err := q.Screen(t.Context(), store, s, []claim.Request{r})[0]
				want := false
				for _, w := range row.refusedBy {
					want = want || w == what
				}
				var e Exceeded
				if errors.As(err, &e); e.Over() != want || want && (e.What != what || e.Used != 10 || e.RetryAfter <= 0) {
					t.Errorf("quota %v: Screen = %v, want refused = %v (with the quota, its usage of 10 and a retry delay)", what, err, want)
				}
			}
		})
	}
}

func sameAttempt(r *claim.Request) { r.Attempt = claim.AttemptID{1} }

// Two keys are left. A completed event and a key that repeats in the batch need none.
func TestBatchIsAdmittedInOrderUntilTheQuotaIsFull(t *testing.T) {
	t.Parallel()
	store := seededStore(t)
	q, _ := newTestQuotas(t)
	q.Note(testTenant, Delta{Keys: 98})
	s := q.Standing(testTenant, &Limits{Keys: 100}, 6)
	var reqs []claim.Request
	for _, event := range []string{"a", "completed", "b", "a", "c", "b"} {
		r := claimRequest(event)
		r.Attempt = claim.AttemptID{2}
		reqs = append(reqs, r)
	}
	errs := q.Screen(t.Context(), store, s, reqs)
	for i, refused := range []bool{false, false, false, false, true, false} {
		if (errs[i] != nil) != refused {
			t.Errorf("item %d (%s): error = %v, want refused = %v", i, reqs[i].Key.EventID, errs[i], refused)
		}
	}
	if store.reads != 1 {
		t.Errorf("%d store lookups, want 1 for the whole batch", store.reads)
	}
}

func TestClaimOverQuotaFailsIfTheStoreLookupFails(t *testing.T) {
	t.Parallel()
	q, _ := newTestQuotas(t)
	q.Note(testTenant, Delta{Keys: 1})
	s := q.Standing(testTenant, &Limits{Keys: 1}, 2)
	reqs := []claim.Request{claimRequest("a"), claimRequest("b")}
	for i, err := range q.Screen(t.Context(), failingReader{storage.ErrUnavailable, nil}, s, reqs) {
		if !errors.Is(err, storage.ErrUnavailable) {
			t.Errorf("item %d: error = %v, want the lookup's ErrUnavailable", i, err)
		}
	}
	for i, err := range q.Screen(t.Context(), failingReader{nil, storage.ErrClockSuspect}, s, reqs) {
		if !errors.Is(err, storage.ErrClockSuspect) {
			t.Errorf("item %d: error = %v, want the item's ErrClockSuspect", i, err)
		}
	}
}

// failingReader fails the whole lookup with all, or every item with each.
type failingReader struct{ all, each error }

func (m failingReader) Lookup(_ context.Context, keys []claim.Key) ([]storage.Found, error) {
	found := make([]storage.Found, len(keys))
	for i := range found {
		found[i].Err = m.each
	}
	return found, m.all
}
