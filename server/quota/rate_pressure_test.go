package quota

import (
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// Peek checks the rate limits without taking tokens. It applies only within a second
// of a refusal, which Pressed reports.
func TestPeekRefusesOnlyRecentlyRefusedTenantsAndChargesNothing(t *testing.T) {
	t.Parallel()
	const otherTenant = testTenant + 1
	q, clock := newTestQuotas(t)
	l := &Limits{Requests: 1, Items: 1}
	peek := func(when string, id claim.TenantID, singleClaim bool, want What) {
		t.Helper()
		e := q.Peek(id, l, singleClaim)
		if e.What != want || e.Over() && (e.RetryAfter <= 0 || e.RetryAfter > time.Second || e.Limit != 1) {
			t.Errorf("%s: Peek = %+v, want exceeded quota %v", when, e, want)
		}
	}
	q.TakeItems(testTenant, l, claim.BatchItemsMax) // the whole burst
	peek("before any refusal", testTenant, true, Nothing)
	if q.Pressed() {
		t.Error("Pressed() = true before any refusal")
	}
	q.TakeItems(testTenant, l, 1)
	peek("out of items", testTenant, true, Items)
	peek("a batch, whose items are refused one by one", testTenant, false, Nothing)
	peek("another tenant", otherTenant, true, Nothing)
	for range 2 {
		if e := q.TakeRequest(testTenant, l); e.Over() {
			t.Errorf("a request within the burst was refused, so Peek took a token: %+v", e)
		}
	}
	if e := q.TakeRequest(testTenant, l); !e.Over() {
		t.Error("a request beyond the burst was admitted")
	}
	peek("out of requests", testTenant, false, Requests)
	clock.now += pressureWindow - 1
	peek("just before the next token", testTenant, false, Requests)
	if !q.Pressed() {
		t.Error("Pressed() = false within a second of a refusal")
	}
	clock.now++
	q.ChargeRequest(otherTenant, l)
	peek("after a second", testTenant, true, Nothing)
	if q.Pressed() {
		t.Error("Pressed() = true a second after the last refusal")
	}
}

// Standing is the tenant's quota status for a batch of that many claims.
func TestTakeClaimsEqualsTakeItemsFollowedByStanding(t *testing.T) {
	t.Parallel()
	combined, _ := newTestQuotas(t)
	separate, _ := newTestQuotas(t)
	l := &Limits{Items: 10, Keys: 700}
	d := Delta{Keys: 300}
	combined.Note(testTenant, d)
	separate.Note(testTenant, d)
	for _, want := range []int{1, 300, 300, 5} {
		n, after, at := combined.TakeClaims(testTenant, l, want)
		m, later := separate.TakeItems(testTenant, l, want)
		other := separate.Standing(testTenant, l, m)
		if n != m || after != later || at != other {
			t.Errorf("TakeClaims(%d) = %d, %v, %+v; the separate calls returned %d, %v, %+v", want, n, after, at, m, later, other)
		}
	}
}
