package quota

import (
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
)

func granted(lease time.Duration) *claim.Answer {
	return &claim.Answer{Decision: claim.Granted, Lease: lease}
}

func transition(kind claim.TransitionKind, body string) *claim.Transition {
	return &claim.Transition{Kind: kind, Completion: &claim.Completion{Body: []byte(body)}}
}

// A takeover grants an event again after its lease expired. A one-shot claim carries its result.
// A grant with less than the requested lease left is recognized as the reply to a resent claim.
func TestEachDecisionAndTransitionUpdatesUsage(t *testing.T) {
	t.Parallel()
	r := claimRequest("event")
	lease, bytes := r.Lease, codec.RecordBytes(&claim.Record{Key: r.Key}, 0)
	oneShot := r
	oneShot.Record = &claim.Completion{Body: []byte("12345")}
	completed := codec.RecordBytes(&claim.Record{Key: r.Key, Completion: oneShot.Record}, 5)
	recorded := &claim.Answer{Decision: claim.Granted, Recorded: true}
	ok := &claim.Reply{Status: claim.OK}
	for name, row := range map[string]struct {
		note func(q *Quotas)
		want Counts
	}{
		"a new grant":                     {func(q *Quotas) { q.NoteClaim(testTenant, &r, granted(lease)) }, Counts{Live: 1, Keys: 1, Bytes: bytes}},
		"a resent grant is not recounted": {func(q *Quotas) { q.NoteClaim(testTenant, &r, granted(lease-1)) }, Counts{}},
		"a takeover is no new key":        {func(q *Quotas) { a := *granted(lease); a.Takeover = claim.LeaseLapsed; q.NoteClaim(testTenant, &r, &a) }, Counts{Live: 1}},
		"one-shot claims hold no lease":   {func(q *Quotas) { q.NoteClaim(testTenant, &oneShot, recorded) }, Counts{Keys: 1, Completed: 1, Bytes: completed}},
		"a duplicate":                     {func(q *Quotas) { q.NoteClaim(testTenant, &r, &claim.Answer{Decision: claim.Duplicate, Lease: lease}) }, Counts{}},
		"a completion": {func(q *Quotas) {
			q.NoteClaim(testTenant, &r, granted(lease))
			q.NoteTransition(testTenant, transition(claim.Complete, "12345"), ok)
		}, Counts{Keys: 1, Completed: 1, Bytes: completed}},
		"a release": {func(q *Quotas) {
			q.NoteClaim(testTenant, &r, granted(lease))
			q.NoteTransition(testTenant, transition(claim.Release, ""), ok)
		}, Counts{Keys: 1, Bytes: bytes}},
		"an extension changes nothing": {func(q *Quotas) {
			q.NoteClaim(testTenant, &r, granted(lease))
			q.NoteTransition(testTenant, transition(claim.Extend, ""), ok)
		}, Counts{Live: 1, Keys: 1, Bytes: bytes}},
		"a stale completion changes nothing": {func(q *Quotas) {
			q.NoteClaim(testTenant, &r, granted(lease))
			q.NoteTransition(testTenant, transition(claim.Complete, "x"), &claim.Reply{Status: claim.Stale})
		}, Counts{Live: 1, Keys: 1, Bytes: bytes}},
		"a direct delta":         {func(q *Quotas) { q.Note(testTenant, Delta{Live: 2, InDoubt: 3, Keys: 4, Bytes: 5}) }, Counts{Live: 2, InDoubt: 3, Keys: 4, Bytes: 5}},
		"never below zero":       {func(q *Quotas) { q.Note(testTenant, Delta{Live: -1, InDoubt: -1, Keys: -1, Bytes: -1}) }, Counts{}},
		"another tenant's grant": {func(q *Quotas) { q.NoteClaim(testTenant+1, &r, granted(lease)) }, Counts{}},
		"the end of another server's lease offsets a grant": {func(q *Quotas) { q.Note(testTenant, Delta{Live: -1}); q.NoteClaim(testTenant, &r, granted(lease)) }, Counts{Live: 0, Keys: 1, Bytes: bytes}},
		"an in-doubt claim is resolved":                     {func(q *Quotas) { q.Note(testTenant, Delta{InDoubt: 2}); q.Note(testTenant, Delta{InDoubt: -1}) }, Counts{InDoubt: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			q, _ := newTestQuotas(t)
			row.note(q)
			if got := q.Usage(testTenant, &Limits{}).Counts; got != row.want {
				t.Errorf("usage = %+v, want %+v", got, row.want)
			}
		})
	}
}

// An expired lease stops counting, and so do the releases that were matched to it.
func TestLiveLeaseCountDropsOnReleaseAndOnExpiry(t *testing.T) {
	t.Parallel()
	q, clock := newTestQuotas(t)
	r, ok := claimRequest("event"), &claim.Reply{Status: claim.OK}
	for range 10 {
		q.NoteClaim(testTenant, &r, granted(30*time.Second))
	}
	for range 4 {
		q.NoteTransition(testTenant, transition(claim.Release, ""), ok)
	}
	wantLive := func(when string, want int64) {
		t.Helper()
		if got := q.Usage(testTenant, &Limits{}).Live; got != want {
			t.Errorf("%s: %d live leases, want %d", when, got, want)
		}
	}
	wantLive("10 granted and 4 released", 6)
	clock.now += 30*time.Second - 1
	wantLive("just before expiry", 6)
	clock.now++
	wantLive("at expiry", 0)
	long := r
	long.Lease = time.Hour
	q.NoteClaim(testTenant, &long, granted(time.Hour))
	clock.now += 59 * time.Minute
	wantLive("a long lease", 1)
	q.NoteTransition(testTenant, transition(claim.Release, ""), ok)
	wantLive("the long lease was released", 0)
	q.NoteClaim(testTenant, &long, granted(time.Hour))
	wantLive("a second long lease", 1)
	clock.now += time.Hour
	wantLive("the second long lease expired", 0)
	short := r
	short.Lease = time.Second
	q.NoteClaim(testTenant, &short, granted(time.Second))
	wantLive("a short lease", 1)
	clock.now += time.Second
	wantLive("the short lease expired", 0)
	q.NoteClaim(testTenant, &long, granted(time.Hour))
	wantLive("a new long lease does not revive the short one", 1)
}

// A release does not identify its lease. Most expired leases have ended on another
// server, so the release is matched to a live one.
func TestReleaseIsMatchedToALiveLeaseNotAnExpiredOne(t *testing.T) {
	t.Parallel()
	q, clock := newTestQuotas(t)
	r := claimRequest("event")
	q.NoteClaim(testTenant, &r, granted(r.Lease))
	clock.now += r.Lease
	q.NoteClaim(testTenant, &r, granted(r.Lease))
	q.NoteTransition(testTenant, transition(claim.Release, ""), &claim.Reply{Status: claim.OK})
	if got := q.Usage(testTenant, &Limits{}).Live; got != 0 {
		t.Errorf("%d live leases, want 0", got)
	}
}

// Standing is the tenant's quota status for a batch of claims. The tenant has used 8 of each quota.
func TestStandingIsTightOnlyIfTheBatchCouldExceedAQuota(t *testing.T) {
	t.Parallel()
	q, _ := newTestQuotas(t)
	q.Note(testTenant, Delta{Live: 8, Keys: 8, Bytes: 8, InDoubt: 8})
	for name, row := range map[string]struct {
		limits Limits
		claims int
		tight  bool
	}{
		"no limits":                 {Limits{}, 500, false},
		"leases, all fit":           {Limits{LiveLeases: 10}, 2, false},
		"leases, one too many":      {Limits{LiveLeases: 10}, 3, true},
		"keys, all fit":             {Limits{Keys: 10}, 2, false},
		"keys, one too many":        {Limits{Keys: 10}, 3, true},
		"keys, limit below usage":   {Limits{Keys: 2}, 1, true},
		"bytes, below the limit":    {Limits{Bytes: 9}, 500, false},
		"bytes, full":               {Limits{Bytes: 8}, 1, true},
		"in doubt, below the limit": {Limits{InDoubt: 9}, 500, false},
		"in doubt, full":            {Limits{InDoubt: 8}, 1, true},
		"rate limits are ignored":   {Limits{Requests: 1, Items: 1}, 500, false},
	} {
		s := q.Standing(testTenant, &row.limits, row.claims)
		if s.Tight() != row.tight {
			t.Errorf("%s: Tight() = %v, want %v", name, s.Tight(), row.tight)
		}
	}
}
