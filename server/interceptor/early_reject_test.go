package interceptor

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/warifu/warifu/server/overload"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

// gateFixture wraps a Gate, which rejects over-quota calls before their body is
// read, and counts the calls that pass. The key "active" belongs to tenant 11.
type gateFixture struct {
	*authFixture
	t       *testing.T
	quotas  *quota.Quotas
	limits  quota.Limits
	handler http.Handler
	passed  atomic.Int64
}

func newGateFixture(t *testing.T, limits quota.Limits) *gateFixture {
	t.Helper()
	start := time.Now()
	q, err := quota.New(quota.Config{Monotonic: func() time.Duration { return time.Since(start) }})
	if err != nil {
		t.Fatal(err)
	}
	meter, err := NewMeter(prometheus.NewPedanticRegistry(), Methods{
		"/t/Claim":    {Name: "Claim", Tenant: true, Scope: tenant.ScopeClaim, Class: overload.Claim},
		"/t/Batch":    {Name: "Batch", Tenant: true, Scope: tenant.ScopeClaim, Class: overload.Claim},
		"/t/Complete": {Name: "Complete", Tenant: true, Scope: tenant.ScopeClaim, Class: overload.Finish},
		"/t/List":     {Name: "List", Scope: tenant.ScopeRead},
	}, time.Now, false)
	if err != nil {
		t.Fatal(err)
	}
	d := &gateFixture{authFixture: newAuthFixture(t), t: t, quotas: q, limits: limits}
	d.handler = Gate(GateConfig{
		Directory: d.dir, Quotas: q, Defaults: limits, Meter: meter, Clock: time.Now, Single: []string{"/t/Claim"},
	}, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { d.passed.Add(1) }))
	return d
}

// forbiddenBody is a body that must not be read.
type forbiddenBody struct{ t *testing.T }

func (u forbiddenBody) Read([]byte) (int, error) {
	u.t.Error("the body of a rejected call was read")
	return 0, io.EOF
}

// post sends a call, and returns its status and whether it passed the gate.
func (d *gateFixture) post(ctx context.Context, path, key string, headers ...string) (status int, through bool) {
	d.t.Helper()
	r := httptest.NewRequestWithContext(ctx, http.MethodPost, path, forbiddenBody{d.t})
	r.Header.Set("Content-Type", "application/proto")
	r.Header.Set("Authorization", "Bearer "+d.keys[key])
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	w := httptest.NewRecorder()
	before := d.passed.Load()
	d.handler.ServeHTTP(w, r)
	return w.Code, d.passed.Load() > before
}

// wantNoDelayedCalls checks that every delay slot has been released.
func (d *gateFixture) wantNoDelayedCalls() {
	d.t.Helper()
	p := d.handler.(*earlyRejecter).delayed
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.total != 0 || len(p.mu.byTenant) != 0 {
		d.t.Errorf("%d delay slots of %d tenants are still taken, want none", p.mu.total, len(p.mu.byTenant))
	}
}

// The item quota limits the events claimed per second. A method in GateConfig.Single
// claims exactly one, so the gate can reject it without reading the body.
func TestGateRejectsOnlySingleClaimsOfATenantOverItsItemQuota(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newGateFixture(t, quota.Limits{Items: 1})
		const timeoutHeader = "Connect-Timeout-Ms" // a 9 ms timeout keeps rejections from being delayed
		d.quotas.TakeItems(11, &d.limits, 500)     // admitted, but leaves the tenant far over its quota
		if _, through := d.post(t.Context(), "/t/Claim", "active", timeoutHeader, "9"); !through {
			t.Error("the gate rejected a tenant that has had no quota rejection")
		}
		d.quotas.TakeItems(11, &d.limits, 1) // the first quota rejection
		for name, row := range map[string]struct {
			path, key, contentType string
			through                bool
		}{
			"a single claim":            {path: "/t/Claim", key: "active"},
			"the same in JSON":          {path: "/t/Claim", key: "active", contentType: "application/json; charset=utf-8"},
			"the same in gRPC":          {path: "/t/Claim", key: "active", contentType: "application/grpc"},
			"a batch":                   {path: "/t/Batch", key: "active", through: true},
			"finishing calls":           {path: "/t/Complete", key: "active", through: true},
			"calls that need no tenant": {path: "/t/List", key: "active", through: true},
			"unknown method":            {path: "/livez", key: "active", through: true},
			"unknown protocol":          {path: "/t/Claim", key: "active", contentType: "text/html", through: true},
			"a key that is not valid":   {path: "/t/Claim", key: "active, revoked", through: true},
			"a key without the scope":   {path: "/t/Claim", key: "active, read only", through: true},
			"a suspended tenant":        {path: "/t/Claim", key: "suspended", through: true},
			"a platform key":            {path: "/t/Claim", key: "platform, all", through: true},
			"an unknown key":            {path: "/t/Claim", key: "nobody", through: true},
		} {
			headers := []string{timeoutHeader, "9"}
			if row.contentType != "" {
				headers = append(headers, "Content-Type", row.contentType)
			}
			if _, through := d.post(t.Context(), row.path, row.key, headers...); through != row.through {
				t.Errorf("%s: passed = %v, want %v", name, through, row.through)
			}
		}
		time.Sleep(time.Second)
		if _, through := d.post(t.Context(), "/t/Claim", "active", timeoutHeader, "9"); !through {
			t.Error("the gate rejected a tenant a second after its last quota rejection")
		}
	})
}

// Delaying a rejection by HoldMax slows clients that retry at once. The gate delays
// a limited number of calls per tenant, and none whose timeout is under 1 s or malformed.
func TestGateDelaysRejectionsOfCallsThatHaveTime(t *testing.T) {
	t.Parallel()
	const calls = delayedPerTenantMax + 20
	for name, row := range map[string]struct {
		headers []string
		delayed int // how many of the calls are delayed
	}{
		"no timeout":             {delayed: delayedPerTenantMax},
		"999 ms":                 {headers: []string{"Connect-Timeout-Ms", "999"}},
		"1 s":                    {headers: []string{"Connect-Timeout-Ms", "1000"}, delayed: delayedPerTenantMax},
		"gRPC, 999 ms":           {headers: []string{"Grpc-Timeout", "999m"}},
		"gRPC, 1 s in ms":        {headers: []string{"Grpc-Timeout", "1000m"}, delayed: delayedPerTenantMax},
		"gRPC, 1 s":              {headers: []string{"Grpc-Timeout", "1S"}, delayed: delayedPerTenantMax},
		"gRPC, many nanoseconds": {headers: []string{"Grpc-Timeout", "99999999n"}},
		"gRPC, 999999 µs":        {headers: []string{"Grpc-Timeout", "999999u"}},
		"gRPC, 1 s in µs":        {headers: []string{"Grpc-Timeout", "1000000u"}, delayed: delayedPerTenantMax},
		"gRPC, 0 s":              {headers: []string{"Grpc-Timeout", "0S"}},
		"gRPC, 0 min":            {headers: []string{"Grpc-Timeout", "0M"}},
		"gRPC, 1 min":            {headers: []string{"Grpc-Timeout", "1M"}, delayed: delayedPerTenantMax},
		"gRPC, 0 h":              {headers: []string{"Grpc-Timeout", "0H"}},
		"gRPC, 1 h":              {headers: []string{"Grpc-Timeout", "1H"}, delayed: delayedPerTenantMax},
		"gRPC, overflow":         {headers: []string{"Grpc-Timeout", "2562048H"}, delayed: delayedPerTenantMax},
		"gRPC, largest":          {headers: []string{"Grpc-Timeout", "99999999H"}, delayed: delayedPerTenantMax},
		"gRPC, leading zeros":    {headers: []string{"Grpc-Timeout", "0005m"}},
		"gRPC, nine digits":      {headers: []string{"Grpc-Timeout", "100000000S"}},
		"gRPC, negative":         {headers: []string{"Grpc-Timeout", "-500m"}},
		"gRPC, no number":        {headers: []string{"Grpc-Timeout", "S"}},
		"gRPC, no unit":          {headers: []string{"Grpc-Timeout", "5000"}},
		"gRPC, unknown unit":     {headers: []string{"Grpc-Timeout", "5s"}},
		"gRPC, fraction":         {headers: []string{"Grpc-Timeout", "0.1S"}},
		"leading zeros":          {headers: []string{"Connect-Timeout-Ms", "0005"}},
		"negative":               {headers: []string{"Connect-Timeout-Ms", "-500"}},
		"not a number":           {headers: []string{"Connect-Timeout-Ms", "soon"}},
		"largest":                {headers: []string{"Connect-Timeout-Ms", "9999999999"}, delayed: delayedPerTenantMax},
		"eleven digits":          {headers: []string{"Connect-Timeout-Ms", "10000000000"}},
		"the shorter of both":    {headers: []string{"Connect-Timeout-Ms", "5000", "Grpc-Timeout", "5m"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := newGateFixture(t, quota.Limits{Requests: 1})
				for !d.quotas.TakeRequest(11, &d.limits).Over() { // use up the burst
				}
				var delayed atomic.Int64
				var all sync.WaitGroup
				for range calls {
					all.Go(func() {
						start := time.Now()
						status, through := d.post(t.Context(), "/t/Batch", "active", row.headers...)
						if took := time.Since(start); took > 0 {
							delayed.Add(1)
							if took != HoldMax {
								t.Errorf("delayed for %v, want HoldMax", took)
							}
						}
						if through || status != http.StatusTooManyRequests {
							t.Errorf("status = %d, passed = %v, want 429 and false", status, through)
						}
					})
				}
				all.Wait()
				if delayed.Load() != int64(row.delayed) {
					t.Errorf("%d calls were delayed, want %d", delayed.Load(), row.delayed)
				}
				d.wantNoDelayedCalls()
			})
		})
	}
	t.Run("another tenant has used its delay slots", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			d := newGateFixture(t, quota.Limits{Requests: 1})
			for !d.quotas.TakeRequest(11, &d.limits).Over() { // use up the burst
			}
			for d.handler.(*earlyRejecter).delayed.acquire(12) { // take all of tenant 12's slots
			}
			start := time.Now()
			d.post(t.Context(), "/t/Batch", "active")
			if took := time.Since(start); took != HoldMax {
				t.Errorf("delayed for %v, want HoldMax", took)
			}
		})
	})
	t.Run("the caller cancels", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			d := newGateFixture(t, quota.Limits{Requests: 1})
			for !d.quotas.TakeRequest(11, &d.limits).Over() { // use up the burst
			}
			ctx, leave := context.WithCancelCause(t.Context())
			time.AfterFunc(time.Millisecond, func() { leave(errors.New("gone")) })
			start := time.Now()
			d.post(ctx, "/t/Batch", "active")
			if took := time.Since(start); took != time.Millisecond {
				t.Errorf("delayed for %v after the caller canceled, want 0", took-time.Millisecond)
			}
			d.wantNoDelayedCalls()
		})
	})
}

// Three rounds show that released slots can be taken again.
func TestDelaySlotsAreLimitedPerTenantAndInTotal(t *testing.T) {
	t.Parallel()
	p := newDelaySlots()
	for range 3 {
		taken := map[claim.TenantID]int{}
		for id := range claim.TenantID(5) {
			for p.acquire(id) {
				taken[id]++
			}
		}
		if taken[0] != delayedPerTenantMax || taken[1] != delayedMax-delayedPerTenantMax || len(taken) != 2 {
			t.Errorf("slots by tenant = %v, want the per-tenant maximum for tenant 0 and the rest for tenant 1", taken)
		}
		for id, n := range taken {
			for range n {
				p.release(id)
			}
		}
	}
	if p.mu.total != 0 || len(p.mu.byTenant) != 0 {
		t.Errorf("%d slots of %d tenants are still taken, want none", p.mu.total, len(p.mu.byTenant))
	}
}
