package claim

import (
	"testing"
	"time"
)

// The fixture of the rule tables: one key, granted at t0 to the attempt ownAttempt for
// 30 seconds, with a retention of two hours and a redelivery window of one.
const (
	t0        Time = 1_700_000_000_000_000
	lease          = 30 * time.Second
	window         = time.Hour
	retention      = 2 * time.Hour
	holdMax        = 10 * time.Minute
	leaseEnd       = t0 + Time(lease/time.Microsecond)
	holdEnd        = t0 + Time(holdMax/time.Microsecond)
	expiry         = t0 + Time(retention/time.Microsecond)
	tick           = time.Microsecond
)

var (
	key          = Key{Tenant: 7, Consumer: "inventory", EventID: "order-1"}
	ownAttempt   = AttemptID{15: 1} // the record's last attempt: "own"
	otherAttempt = AttemptID{15: 2}

	sameDigests        = []Digest{{Scheme: "raw", Value: []byte("three snacks")}}
	changedDigests     = []Digest{{Scheme: "raw", Value: []byte("four snacks")}}
	otherSchemeDigests = []Digest{{Scheme: "jcs", Value: []byte("three snacks")}}

	resultSold    = result("sold")
	resultSoldOut = result("sold out")
)

func result(body string) *Completion {
	c := Completion{
		Outcome: Succeeded, ContentType: "text/plain",
		Metadata: []Pair{{"order", "1"}}, Body: []byte(body),
	}.Summed()
	return &c
}

func policy() Policy {
	return Policy{Window: window, Retention: retention, HoldMax: holdMax, ResultBytesMax: 1 << 10}
}

// liveRecord is the record after the first grant. It is spelled out so that the tables do not depend on Fresh.
func liveRecord() Record {
	return Record{
		Key: key, Version: 7, State: InProgress, Attempt: 1, AttemptID: ownAttempt, Fence: Fence(t0),
		Digests: sameDigests, ClaimedAt: t0, GrantedAt: t0,
		LeaseUntil: leaseEnd, HoldUntil: holdEnd, ExpiresAt: expiry, Policy: policy(),
	}
}

func with(rec Record, changes ...func(*Record)) Record {
	for _, change := range changes {
		change(&rec)
	}
	return rec
}

// Changes for with. An event is in doubt when its lease has expired and it may not be granted again:
// under the HOLD policy, or at the attempt cap. A forgotten record is one that an operator discarded.

func holdPolicy(r *Record) { r.Policy.Hold = true }
func atCap(r *Record)      { r.Policy.AttemptsMax, r.Attempt = 3, 3 }
func belowCap(r *Record)   { r.Policy.AttemptsMax, r.Attempt = 3, 2 }
func released(r *Record)   { r.State, r.EndedAt = Released, t0+1 }
func inDoubt(r *Record)    { r.State, r.EndedAt = InDoubt, leaseEnd }
func completed(r *Record)  { r.State, r.EndedAt, r.Completion = Completed, t0+1, resultSold }
func forgotten(r *Record) {
	r.State, r.EndedAt, r.Digests = Forgotten, t0+1, nil
}

func progressOf(p Progress) func(*Record) { return func(r *Record) { r.Progress = p.Encode() } }

// claimBy is a claim of the key with the same content, without an event time.
func claimBy(who AttemptID, changes ...func(*Request)) Request {
	r := Request{
		Key: key, Attempt: who, Digests: sameDigests, InsertBefore: Never, Lease: lease, Policy: policy(),
	}
	for _, change := range changes {
		change(&r)
	}
	return r
}

func tooOldFrom(at Time) func(*Request)       { return func(r *Request) { r.InsertBefore = at } }
func withDigests(ds []Digest) func(*Request)  { return func(r *Request) { r.Digests = ds } }
func withResult(c *Completion) func(*Request) { return func(r *Request) { r.Record = c } }
func acceptNoCommonScheme(r *Request)         { r.AcceptNoCommonScheme = true }

// decideAndApply runs a claim at one instant, as the server does: it decides, applies the write
// if one is needed, and decides again. via names the write, or is empty.
func decideAndApply(t *testing.T, rec Record, r *Request, now Time) (via string, after Record, a Answer) {
	t.Helper()
	step := Decide(&rec, r, now)
	switch {
	case step.Insert:
		via, after = "insert", Fresh(r, now, 0)
	case step.Swap.Kind != NoSwap:
		var ok bool
		if after, ok = step.Swap.Apply(&rec, now, 0); !ok {
			t.Fatalf("Apply rejected the swap that Decide returned: %+v", step.Swap)
		}
		via = swapNames[step.Swap.Kind]
	default:
		return "", rec, step.Answer
	}
	last := Decide(&after, r, now)
	if last.Insert || last.Swap.Kind != NoSwap {
		t.Fatalf("no decision after the write %q: %+v", via, last)
	}
	return via, after, last.Answer
}

// swapNames names the kinds of compare-and-swap write. "begin anew" replaces an expired or forgotten
// record, and "record own" completes the claimant's own grant with the result in its claim.
var swapNames = map[SwapKind]string{
	BeginAnew: "begin anew", TakeOver: "take over", Renew: "renew", RecordOwn: "record own",
	PutInDoubt: "put in doubt", ResolveComplete: "resolve complete", ResolveRetry: "resolve retry", Forget: "forget",
	Slide: "slide", Retain: "retain", SaveProgress: "save progress",
}
