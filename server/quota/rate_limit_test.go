package quota

import (
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

func TestConstructorsNameEveryInvalidConfigField(t *testing.T) {
	t.Parallel()
	_, err := New(Config{Share: 1.5})
	_, censusErr := NewCensus(CensusConfig{Interval: time.Minute, Look: time.Hour, Pause: -1})
	for _, want := range []string{"Monotonic", "Share"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("New's error does not mention %s: %v", want, err)
		}
	}
	for _, want := range []string{"Quotas", "Registry", "Store", "Tenants", "Owner", "negative", "Look"} {
		if censusErr == nil || !strings.Contains(censusErr.Error(), want) {
			t.Errorf("NewCensus's error does not mention %s: %v", want, censusErr)
		}
	}
}

func TestTenantLimitsOverrideTheDefaults(t *testing.T) {
	t.Parallel()
	defaults := Limits{Requests: 1, Items: 2, LiveLeases: 3, Keys: 4, Bytes: 5, InDoubt: 0}
	if got := defaults.Resolve(registry.Limits{}); got != defaults {
		t.Errorf("without overrides: limits = %+v, want the defaults", got)
	}
	own := registry.Limits{RequestsPerSecond: 10, ItemsPerSecond: 20, LiveLeasesMax: 30, KeysMax: 40, BytesMax: 50, InDoubtMax: 60}
	if got := defaults.Resolve(own); got != (Limits{10, 20, 30, 40, 50, 60}) {
		t.Errorf("with every override: limits = %+v, want the tenant's own", got)
	}
}

// The burst is two seconds of the rate.
func TestRequestsBeyondTheBurstAreRefusedPerTenant(t *testing.T) {
	t.Parallel()
	q, clock := newTestQuotas(t)
	l := &Limits{Requests: 5}
	for i := range 10 {
		if e := q.TakeRequest(testTenant, l); e.Over() {
			t.Fatalf("request %d within the burst was refused: %v", i, e)
		}
	}
	if e := q.TakeRequest(testTenant, l); e != (Exceeded{What: Requests, Limit: 5, RetryAfter: 200 * time.Millisecond}) {
		t.Errorf("request beyond the burst = %+v, want a refusal at limit 5 with a 200 ms delay", e)
	}
	if e := q.TakeRequest(testTenant+1, l); e.Over() {
		t.Errorf("another tenant was refused: %v", e)
	}
	// Completions are charged and never refused. These 5 put the empty bucket a second into debt.
	for range 5 {
		q.ChargeRequest(testTenant, l)
	}
	clock.now += time.Second
	if e := q.TakeRequest(testTenant, l); !e.Over() {
		t.Error("a request was admitted before the 5 charged requests were paid off")
	}
	clock.now += 200 * time.Millisecond
	if e := q.TakeRequest(testTenant, l); e.Over() {
		t.Errorf("a request was refused after the debt was paid off: %v", e)
	}
	for range 1000 { // no limit
		if e := q.TakeRequest(testTenant, &Limits{}); e.Over() {
			t.Fatalf("a request without a limit was refused: %v", e)
		}
	}
	if e := q.TakeRequest(testTenant, l); e.Over() {
		t.Errorf("a newly set limit refused a request, want a full bucket: %v", e)
	}
}

// Completions are never refused, so their items can put the bucket into debt.
func TestChargedItemsDelayLaterClaims(t *testing.T) {
	t.Parallel()
	q, clock := newTestQuotas(t)
	l := &Limits{Items: 1000}
	// The burst of 2000 leaves a debt of 1000 items. That takes 1 s to pay, and the next item 1 ms more.
	q.ChargeItems(testTenant, l, 3000)
	if n, after := q.TakeItems(testTenant, l, 1); n != 0 || after != time.Second+time.Millisecond {
		t.Errorf("in debt: TakeItems = %d, %v, want 0, 1.001s", n, after)
	}
	clock.now += time.Second + time.Millisecond
	if n, _ := q.TakeItems(testTenant, l, 5); n != 1 {
		t.Errorf("just out of debt: took %d items, want 1", n)
	}
	if n, after := q.TakeItems(testTenant, &Limits{}, 1<<30); n != 1<<30 || after != 0 {
		t.Errorf("without a limit: TakeItems = %d, %v, want all items at once", n, after)
	}
	if n, _ := q.TakeItems(testTenant, l, 0); n != 0 {
		t.Errorf("asked for no items: took %d, want 0", n)
	}
}

func TestReportedRatesAverageTheLastMinute(t *testing.T) {
	t.Parallel()
	q, clock := newTestQuotas(t)
	l := &Limits{}
	for range 120 { // two minutes of one request and ten items per second
		_ = q.TakeRequest(testTenant, l)
		q.TakeItems(testTenant, l, 6)
		q.ChargeItems(testTenant, l, 4)
		clock.now += time.Second
	}
	if u := q.Usage(testTenant, l); u.RequestsPerSecond != 1 || u.ItemsPerSecond != 10 {
		t.Errorf("steady load: %v requests/s and %v items/s, want 1 and 10", u.RequestsPerSecond, u.ItemsPerSecond)
	}
	clock.now += 30 * time.Second
	if u := q.Usage(testTenant, l); u.RequestsPerSecond != 0.5 {
		t.Errorf("idle for 30 s: %v requests/s, want 0.5", u.RequestsPerSecond)
	}
	clock.now += 40 * time.Second
	if u := q.Usage(testTenant, l); u.RequestsPerSecond != 0 {
		t.Errorf("idle for 70 s: %v requests/s, want 0", u.RequestsPerSecond)
	}
	clock.now += 100 * time.Hour
	if u := q.Usage(testTenant, l); u.RequestsPerSecond != 0 || u.ItemsPerSecond != 0 {
		t.Errorf("idle for 100 h: usage = %+v, want zero rates", u)
	}
}

func TestKeepDropsTheStateOfUnlistedTenants(t *testing.T) {
	t.Parallel()
	q, _ := newTestQuotas(t)
	l := &Limits{Requests: 1}
	for id := claim.TenantID(1); id <= 200; id++ {
		_ = q.TakeRequest(id, l)
		_ = q.TakeRequest(id, l)
	}
	q.Keep([]Tenant{{ID: 100}})
	if e := q.TakeRequest(100, l); !e.Over() {
		t.Error("the listed tenant's empty bucket was reset")
	}
	if e := q.TakeRequest(99, l); e.Over() {
		t.Error("an unlisted tenant's empty bucket was kept")
	}
}

// Every API call runs these operations.
func TestPerCallQuotaOperationsDoNotAllocate(t *testing.T) {
	q, clock := newTestQuotas(t)
	l := &Limits{1 << 20, 1 << 20, 1 << 40, 1 << 40, 1 << 40, 1 << 40}
	tight := &Limits{Requests: 1, Items: 1, Keys: 1}
	r, a := claimRequest("e"), claim.Answer{Decision: claim.Granted, Lease: 30 * time.Second}
	tr := claim.Transition{Kind: claim.Complete, Completion: &claim.Completion{Body: []byte("ok")}}
	id := claim.TenantID(1 << 40)
	for name, f := range map[string]func(){
		"request":    func() { _ = q.TakeRequest(id, l) },
		"refused":    func() { _ = q.TakeRequest(id+1, tight) },
		"charge":     func() { q.ChargeRequest(id, l); q.ChargeItems(id, l, 3) },
		"items":      func() { q.TakeItems(id, l, 10); q.TakeItems(id+1, tight, 10) },
		"standing":   func() { s := q.Standing(id, l, 10); _ = s.Tight() },
		"share":      func() { s, _ := q.Enter(id, 64, false); s.Leave() },
		"claim":      func() { q.NoteClaim(id, &r, &a) },
		"transition": func() { q.NoteTransition(id, &tr, &claim.Reply{Status: claim.OK}); clock.now += time.Second },
	} {
		f() // the first call creates the tenant's state
		if n := testing.AllocsPerRun(100, f); n != 0 {
			t.Errorf("%s: %v allocations, want 0", name, n)
		}
	}
}
