package interceptor

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/overload"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/registry"
)

var noon = time.Date(2026, time.March, 1, 12, 0, 0, 0, time.UTC)

// authFixture holds a key cache, its API keys by name, and a throttle.
type authFixture struct {
	dir      *tenant.Directory
	keys     map[string]string
	throttle *Throttle
}

// newAuthFixture creates a tenant in every state and two platform keys. Each tenant
// has a key with all tenant scopes, a read-only key and a revoked key.
func newAuthFixture(t *testing.T) *authFixture {
	t.Helper()
	rows, err := tenant.NewRows(nil)
	if err != nil {
		t.Fatal(err)
	}
	g := &authFixture{keys: map[string]string{}, throttle: NewThrottle(0)}
	c := registry.Changes{Full: true, Revision: 1}
	add := func(name string, k registry.Key, scopes ...string) {
		text, made := tenant.NewKey("test")
		k.ID, k.Secret, k.Scopes = made.ID, made.SecretSHA256, scopes
		c.Keys, g.keys[name] = append(c.Keys, k), text
	}
	for _, row := range []registry.Tenant{
		{ID: 11, Name: "active", State: registry.TenantActive}, {ID: 12, Name: "suspended", State: registry.TenantSuspended},
		{ID: 13, Name: "deleting", State: registry.TenantDeleting}, {ID: 14, Name: "deleted", State: registry.TenantDeleted},
	} {
		c.Tenants = append(c.Tenants, row)
		add(row.Name, registry.Key{Tenant: row.ID}, "claim", "read", "resolve", "admin:tenant")
		add(row.Name+", read only", registry.Key{Tenant: row.ID}, "read")
		add(row.Name+", revoked", registry.Key{Tenant: row.ID, Revoked: 1}, "claim")
	}
	add("platform", registry.Key{}, "admin:tenant", "admin:platform")
	add("platform, all", registry.Key{}, "claim", "read", "resolve", "admin:tenant", "admin:platform")
	if faults := rows.Merge(&c); len(faults) > 0 {
		t.Fatal(faults)
	}
	g.dir = tenant.NewDirectory(rows.Table())
	return g
}

// call invokes method m from the address peer.
func (g *authFixture) call(ctx context.Context, m Method, credential, peer string, now time.Time) (*connect.CallInfo, error) {
	clock := func() time.Time { return now }
	s := connect.NewServer(RequestID(methodTable(m), clock), Authenticate(g.dir, g.throttle, nil))
	s.Register(connect.Method{Spec: connect.Spec{Procedure: procedure}, Handler: okHandler})
	info := &connect.CallInfo{PeerAddr: peer}
	info.RequestHeader().Set(RequestIDHeader, "fixed")
	if credential != "" {
		info.RequestHeader().Set("Authorization", "Bearer "+credential)
	}
	return info, s.Call(ctx, procedure, info, nil)
}

// Each row is a key, with its expected result for each method in columns. A
// suspended tenant may finish work but not claim. A platform key has no tenant, so
// it cannot call a method that needs one, whatever its scopes.
func TestAccessDependsOnScopeAndTenantState(t *testing.T) {
	t.Parallel()
	g := newAuthFixture(t)
	methods := map[string]Method{
		"claim":    {Scope: tenant.ScopeClaim, Tenant: true, Class: overload.Claim},
		"complete": {Scope: tenant.ScopeClaim, Tenant: true, Class: overload.Finish},
		"policy":   {Scope: tenant.ScopeClaim, Tenant: true, Class: overload.Read},
		"lookup":   {Scope: tenant.ScopeRead, Tenant: true, Class: overload.Read},
		"resolve":  {Scope: tenant.ScopeResolve, Tenant: true, Class: overload.Console},
		"keys":     {Scope: tenant.ScopeAdminTenant},
		"tenants":  {Scope: tenant.ScopeAdminPlatform},
		"open":     {},
	}
	const (
		allow     = warifuv1.Reason(-1)
		forbidden = warifuv1.Reason_REASON_PERMISSION_DENIED
		suspended = warifuv1.Reason_REASON_TENANT_SUSPENDED
		unknown   = warifuv1.Reason_REASON_UNAUTHENTICATED
	)
	columns := []string{"claim", "complete", "policy", "lookup", "resolve", "keys", "tenants", "open"}
	for key, want := range map[string][]warifuv1.Reason{
		"active":               {allow, allow, allow, allow, allow, allow, forbidden, allow},
		"active, read only":    {forbidden, forbidden, forbidden, allow, forbidden, forbidden, forbidden, allow},
		"suspended":            {suspended, allow, allow, allow, allow, allow, forbidden, allow},
		"suspended, read only": {forbidden, forbidden, forbidden, allow, forbidden, forbidden, forbidden, allow},
		"deleting":             slices.Repeat([]warifuv1.Reason{unknown}, 8),
		"deleted":              slices.Repeat([]warifuv1.Reason{unknown}, 8),
		"active, revoked":      slices.Repeat([]warifuv1.Reason{unknown}, 8),
		"platform":             {forbidden, forbidden, forbidden, forbidden, forbidden, allow, allow, allow},
		"platform, all":        {forbidden, forbidden, forbidden, forbidden, forbidden, allow, allow, allow},
	} {
		for i, name := range columns {
			_, err := g.call(t.Context(), methods[name], g.keys[key], "", noon)
			got := allow
			if err != nil {
				got = fault.Of(err).Reason
			}
			if got != want[i] {
				t.Errorf("%s with the key %q: %v, want %v", name, key, got, want[i])
			}
		}
	}
}

// No method requires these combinations of scopes today.
func TestPermissionErrorNamesTheMissingScopes(t *testing.T) {
	t.Parallel()
	g := newAuthFixture(t)
	for _, tt := range []struct {
		key    string
		method Method
		want   string
	}{
		{"active, read only", Method{Scope: tenant.ScopeRead | tenant.ScopeResolve}, `lacks the "resolve" scope,`},
		{"active, read only", Method{Scope: tenant.ScopeClaim | tenant.ScopeResolve}, `lacks the "claim" and "resolve" scopes,`},
		{"platform", Method{Tenant: true}, "requires a tenant's API key, but"},
	} {
		if _, err := g.call(t.Context(), tt.method, g.keys[tt.key], "", noon); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%+v with the key %q: %v, want %s", tt.method, tt.key, err, tt.want)
		}
	}
}

func TestAllInvalidCredentialsGetTheSameResponse(t *testing.T) {
	t.Parallel()
	g := newAuthFixture(t)
	unknownKey, _ := tenant.NewKey("test")
	m := Method{Scope: tenant.ScopeClaim, Tenant: true, Class: overload.Claim}
	response := func(credential string) string {
		info, err := g.call(t.Context(), m, credential, "", noon)
		if err == nil {
			return "let in"
		}
		return fmt.Sprintf("%v %+v %v %v", err, fault.Of(err), info.ResponseHeader().Get("WWW-Authenticate"), info.ResponseHeader().Get(RequestIDHeader))
	}
	want := response("")
	if !strings.Contains(want, "Bearer fixed") { // the challenge, then the request ID that call sets
		t.Fatalf("response without a key = %s, want a Bearer challenge and the request ID", want)
	}
	for _, credential := range []string{
		unknownKey, "wf_x", g.keys["active"] + "x", g.keys["active, revoked"], g.keys["suspended, revoked"],
		g.keys["deleting"], g.keys["deleted"], g.keys["deleted, revoked"],
	} {
		if got := response(credential); got != want {
			t.Errorf("%q:\n%s\nwant\n%s", credential, got, want)
		}
	}
}

// Valid keys from the same address still work, and the count resets each minute.
func TestAddressIsThrottledAfterTooManyInvalidKeys(t *testing.T) {
	t.Parallel()
	g := newAuthFixture(t)
	g.throttle = NewThrottle(3)
	m := Method{Scope: tenant.ScopeClaim, Tenant: true, Class: overload.Claim}
	// A reason of -1 means success. -2 means UNAUTHENTICATED with a retry delay.
	expect := func(when, credential, peer string, now time.Time, want warifuv1.Reason) {
		t.Helper()
		_, err := g.call(t.Context(), m, credential, peer, now)
		got := reasonOf(err)
		if got == warifuv1.Reason_REASON_UNAUTHENTICATED && fault.Of(err).RetryAfter() > 0 {
			got = -2
		}
		if got != want {
			t.Errorf("%s: %v, want %v", when, got, want)
		}
	}
	const rejected, throttled = warifuv1.Reason_REASON_UNAUTHENTICATED, warifuv1.Reason(-2)
	bad, good := g.keys["deleted"], g.keys["active"]
	for i := range 3 { // the port does not matter
		expect("within the limit", bad, fmt.Sprint("192.0.2.1:", 1000+i), noon, rejected)
		expect("valid", good, "192.0.2.1:1", noon, -1)
		expect("a missing scope does not count as an invalid key", g.keys["active, read only"], "192.0.2.1:1", noon, warifuv1.Reason_REASON_PERMISSION_DENIED)
	}
	last := noon.Add(time.Minute - 1)
	for _, credential := range []string{bad, "", "wf_x", g.keys["active, revoked"]} {
		expect("over the limit", credential, "192.0.2.1:9", last, throttled)
	}
	expect("IPv4-mapped address", bad, "[::ffff:192.0.2.1]:9", last, throttled)
	expect("valid key over the limit", good, "192.0.2.1:9", last, -1)
	expect("suspended tenant over the limit", g.keys["suspended"], "192.0.2.1:9", last, warifuv1.Reason_REASON_TENANT_SUSPENDED)
	expect("the next minute", bad, "192.0.2.1:9", noon.Add(time.Minute), rejected)
	if n := g.throttle.Refused(); n != 5 { // the 4 credentials over the limit and the IPv4-mapped address
		t.Errorf("%d requests were throttled, want 5", n)
	}
	_, err := g.call(t.Context(), m, bad, "192.0.2.1:9", noon)
	if connect.CodeOf(err) != connect.CodeUnauthenticated { // a clock that goes back starts a new window
		t.Errorf("after the clock went back: %v, want unauthenticated", err)
	}
}

func TestThrottledErrorIsNotAppliedAndRetryableAfterAMinute(t *testing.T) {
	t.Parallel()
	if !errThrottled.NotApplied() || errThrottled.Code() != connect.CodeUnauthenticated || errThrottled.RetryAfter() != time.Minute {
		t.Errorf("not applied, code, retry after = %v, %v, %v, want true, unauthenticated, 1m", errThrottled.NotApplied(), errThrottled.Code(), errThrottled.RetryAfter())
	}
}

// IPv6 peers share a count per /64 prefix. All peers without an IP address share one.
func TestPeersAreGroupedByIPv4AddressOrIPv6Prefix(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		same bool
		a, b string
	}{
		{true, "192.0.2.1:1", "192.0.2.1:65535"},
		{true, "192.0.2.1:1", "192.0.2.1"},
		{true, "192.0.2.1:1", "[::ffff:192.0.2.1]:2"},
		{false, "192.0.2.1:1", "192.0.2.2:1"},
		{true, "[2001:db8::1]:1", "[2001:db8::ffff:1:2:3]:1"},
		{false, "[2001:db8::1]:1", "[2001:db8:0:1::1]:1"},
		{true, "[fe80::1%eth0]:1", "[fe80::2%eth1]:1"},
		{true, "", "@"},
		{true, "bufconn", "/run/warifu.sock"},
		{false, "", "192.0.2.1:1"},
		{false, "", "[2001:db8::1]:1"},
	} {
		if got := peerAddress(row.a) == peerAddress(row.b); got != row.same {
			t.Errorf("%q and %q count as one address = %v, want %v", row.a, row.b, got, row.same)
		}
	}
}

func TestThrottleCountsConcurrentFailuresExactly(t *testing.T) {
	t.Parallel()
	throttle := NewThrottle(0) // 0 selects the default limit, FailuresPerMinute
	within := make(chan int, 8)
	var all sync.WaitGroup
	for range cap(within) {
		all.Go(func() {
			n := 0
			for range 100 {
				if throttle.Failed("192.0.2.1:1", noon) {
					n++
				}
			}
			within <- n
		})
	}
	all.Wait()
	close(within)
	sum := 0
	for n := range within {
		sum += n
	}
	if sum != FailuresPerMinute || throttle.Refused() != 800-FailuresPerMinute {
		t.Errorf("of 800 failures %d were within the limit and %d throttled, want exactly FailuresPerMinute within it", sum, throttle.Refused())
	}
}

// Spent reports whether an address has used up its failures for this minute.
func TestSpentReportsTheLimitWithoutCountingAFailure(t *testing.T) {
	t.Parallel()
	throttle := NewThrottle(3)
	for i := range 5 {
		for range 10 {
			if got := throttle.Spent("192.0.2.1:1", noon); got != (i >= 3) {
				t.Fatalf("Spent after %d failures = %v, want true from 3 on", i, got)
			}
		}
		throttle.Failed("192.0.2.1:2", noon)
	}
	if throttle.Spent("192.0.2.2:1", noon) || throttle.Spent("192.0.2.1:1", noon.Add(time.Minute)) {
		t.Error("Spent is true for another address or the next minute")
	}
}

// An attacker can cause any number of failures, so they must be cheap.
func TestCountingAFailureDoesNotAllocate(t *testing.T) {
	throttle := NewThrottle(0)
	if n := testing.AllocsPerRun(100, func() { throttle.Failed("[2001:db8::1]:1", noon) }); n != 0 {
		t.Errorf("a failure allocates %v times, want 0", n)
	}
}
