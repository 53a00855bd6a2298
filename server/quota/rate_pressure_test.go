package quota

import (
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// TestPeek: who was refused lately is looked at, nobody else is, and looking
// charges nothing.
func TestPeek(t *testing.T) {
	t.Parallel()
	const calm = shop + 1
	q, clock := setup(t)
	l := &Limits{Requests: 1, Items: 1}
	peek := func(when string, id claim.TenantID, one bool, want What) {
		t.Helper()
		e := q.Peek(id, l, one)
		if e.What != want || e.Over() && (e.RetryAfter <= 0 || e.RetryAfter > time.Second || e.Limit != 1) {
			t.Errorf("%s: %+v, want %v", when, e, want)
		}
	}
	q.TakeItems(shop, l, claim.BatchItemsMax) // all there are
	peek("before anybody was refused", shop, true, Nothing)
	if q.Pressed() {
		t.Error("pressed before anybody was refused")
	}
	q.TakeItems(shop, l, 1)
	peek("without items", shop, true, Items)
	peek("a batch, which hears of each item", shop, false, Nothing)
	peek("another tenant", calm, true, Nothing)
	for range 2 {
		if e := q.TakeRequest(shop, l); e.Over() {
			t.Errorf("a look has taken a request: %+v", e)
		}
	}
	if e := q.TakeRequest(shop, l); !e.Over() {
		t.Error("there are more requests than the burst")
	}
	peek("without requests", shop, false, Requests)
	clock.now += pressureWindow - 1
	peek("a moment before its token", shop, false, Requests)
	if !q.Pressed() {
		t.Error("not pressed within a second of a refusal")
	}
	clock.now++
	q.ChargeRequest(calm, l)
	peek("after a second", shop, true, Nothing)
	if q.Pressed() {
		t.Error("pressed a second after the last refusal")
	}
}

// TestClaimsAtOnce: items and levels asked together are what they are apart.
func TestClaimsAtOnce(t *testing.T) {
	t.Parallel()
	a, _ := setup(t)
	b, _ := setup(t)
	l := &Limits{Items: 10, Keys: 700}
	d := Delta{Keys: 300}
	a.Note(shop, d)
	b.Note(shop, d)
	for _, want := range []int{1, 300, 300, 5} {
		n, after, at := a.TakeClaims(shop, l, want)
		m, later := b.TakeItems(shop, l, want)
		other := b.Standing(shop, l, m)
		if n != m || after != later || at != other {
			t.Errorf("%d claims: %d, %v, %+v; apart %d, %v, %+v", want, n, after, at, m, later, other)
		}
	}
}
