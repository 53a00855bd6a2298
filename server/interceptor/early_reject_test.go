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

// door is a Gate, and how many calls it has let through.
type door struct {
	*gate
	t       *testing.T
	quotas  *quota.Quotas
	limits  quota.Limits
	handler http.Handler
	passed  atomic.Int64
}

func newDoor(t *testing.T, limits quota.Limits) *door {
	t.Helper()
	began := time.Now()
	q, err := quota.New(quota.Config{Monotonic: func() time.Duration { return time.Since(began) }})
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
	d := &door{gate: newGate(t), t: t, quotas: q, limits: limits}
	d.handler = Gate(GateConfig{
		Directory: d.dir, Quotas: q, Defaults: limits, Meter: meter, Clock: time.Now, Single: []string{"/t/Claim"},
	}, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { d.passed.Add(1) }))
	return d
}

// unread is a body that must not be read.
type unread struct{ t *testing.T }

func (u unread) Read([]byte) (int, error) {
	u.t.Error("the body of a refused call is read")
	return 0, io.EOF
}

// ask sends a call, and returns its status and whether it was let through.
func (d *door) ask(ctx context.Context, path, key string, headers ...string) (status int, through bool) {
	d.t.Helper()
	r := httptest.NewRequestWithContext(ctx, http.MethodPost, path, unread{d.t})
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

// nobodyIsHeld demands that every place that was taken is left.
func (d *door) nobodyIsHeld() {
	d.t.Helper()
	p := d.handler.(*earlyRejecter).delayed
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.total != 0 || len(p.mu.byTenant) != 0 {
		d.t.Errorf("%d places are taken by nobody, of %d tenants", p.mu.total, len(p.mu.byTenant))
	}
}

func TestGateLetsOthersThrough(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newDoor(t, quota.Limits{Items: 1})
		const hurried = "Connect-Timeout-Ms"
		d.quotas.TakeItems(11, &d.limits, 500)
		if _, through := d.ask(t.Context(), "/t/Claim", "active", hurried, "9"); !through {
			t.Error("a tenant that nobody has refused is refused")
		}
		d.quotas.TakeItems(11, &d.limits, 1)
		for name, row := range map[string]struct {
			path, key, kind string
			through         bool
		}{
			"one item, of which there is none":   {path: "/t/Claim", key: "active"},
			"the same in JSON":                   {path: "/t/Claim", key: "active", kind: "application/json; charset=utf-8"},
			"the same in gRPC":                   {path: "/t/Claim", key: "active", kind: "application/grpc"},
			"a batch":                            {path: "/t/Batch", key: "active", through: true},
			"finishing calls":                    {path: "/t/Complete", key: "active", through: true},
			"calls that need no tenant":          {path: "/t/List", key: "active", through: true},
			"no method":                          {path: "/livez", key: "active", through: true},
			"no protocol":                        {path: "/t/Claim", key: "active", kind: "text/html", through: true},
			"a key that is not valid":            {path: "/t/Claim", key: "active, revoked", through: true},
			"a key that may not do this":         {path: "/t/Claim", key: "active, read only", through: true},
			"a tenant that gets no new work":     {path: "/t/Claim", key: "suspended", through: true},
			"the platform, which has no tenant":  {path: "/t/Claim", key: "platform, all", through: true},
			"somebody whom the table has no key": {path: "/t/Claim", key: "nobody", through: true},
		} {
			headers := []string{hurried, "9"}
			if row.kind != "" {
				headers = append(headers, "Content-Type", row.kind)
			}
			if _, through := d.ask(t.Context(), row.path, row.key, headers...); through != row.through {
				t.Errorf("%s: let through %v", name, through)
			}
		}
		time.Sleep(time.Second)
		if _, through := d.ask(t.Context(), "/t/Claim", "active", hurried, "9"); !through {
			t.Error("a tenant is refused that nobody has refused for a second")
		}
	})
}

// TestGateHolds: who comes back at once waits; only so many do, and nobody who
// has no time.
func TestGateHolds(t *testing.T) {
	t.Parallel()
	const calls = delayedPerTenantMax + 20
	for name, row := range map[string]struct {
		headers []string
		held    int // of calls
	}{
		"the bound":              {held: delayedPerTenantMax},
		"999 ms":                 {headers: []string{"Connect-Timeout-Ms", "999"}},
		"1 s":                    {headers: []string{"Connect-Timeout-Ms", "1000"}, held: delayedPerTenantMax},
		"gRPC, 999 ms":           {headers: []string{"Grpc-Timeout", "999m"}},
		"gRPC, 1 s in ms":        {headers: []string{"Grpc-Timeout", "1000m"}, held: delayedPerTenantMax},
		"gRPC, 1 s":              {headers: []string{"Grpc-Timeout", "1S"}, held: delayedPerTenantMax},
		"gRPC, many nanoseconds": {headers: []string{"Grpc-Timeout", "99999999n"}},
		"gRPC, 999999 µs":        {headers: []string{"Grpc-Timeout", "999999u"}},
		"gRPC, 1 s in µs":        {headers: []string{"Grpc-Timeout", "1000000u"}, held: delayedPerTenantMax},
		"gRPC, 0 s":              {headers: []string{"Grpc-Timeout", "0S"}},
		"gRPC, 0 min":            {headers: []string{"Grpc-Timeout", "0M"}},
		"gRPC, 1 min":            {headers: []string{"Grpc-Timeout", "1M"}, held: delayedPerTenantMax},
		"gRPC, 0 h":              {headers: []string{"Grpc-Timeout", "0H"}},
		"gRPC, 1 h":              {headers: []string{"Grpc-Timeout", "1H"}, held: delayedPerTenantMax},
		"gRPC, overflow":         {headers: []string{"Grpc-Timeout", "2562048H"}, held: delayedPerTenantMax},
		"gRPC, largest":          {headers: []string{"Grpc-Timeout", "99999999H"}, held: delayedPerTenantMax},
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
		"largest":                {headers: []string{"Connect-Timeout-Ms", "9999999999"}, held: delayedPerTenantMax},
		"eleven digits":          {headers: []string{"Connect-Timeout-Ms", "10000000000"}},
		"the shorter of both":    {headers: []string{"Connect-Timeout-Ms", "5000", "Grpc-Timeout", "5m"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := newDoor(t, quota.Limits{Requests: 1})
				for !d.quotas.TakeRequest(11, &d.limits).Over() { // until the burst is taken
				}
				var held atomic.Int64
				var all sync.WaitGroup
				for range calls {
					all.Go(func() {
						began := time.Now()
						status, through := d.ask(t.Context(), "/t/Batch", "active", row.headers...)
						if took := time.Since(began); took > 0 {
							held.Add(1)
							if took != HoldMax {
								t.Errorf("held for %v", took)
							}
						}
						if through || status != http.StatusTooManyRequests {
							t.Errorf("status %d, let through %v", status, through)
						}
					})
				}
				all.Wait()
				if held.Load() != int64(row.held) {
					t.Errorf("%d calls were held, want %d", held.Load(), row.held)
				}
				d.nobodyIsHeld()
			})
		})
	}
	t.Run("whatever another tenant does", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			d := newDoor(t, quota.Limits{Requests: 1})
			for !d.quotas.TakeRequest(11, &d.limits).Over() { // until the burst is taken
			}
			for d.handler.(*earlyRejecter).delayed.acquire(12) { // all that it gets
			}
			began := time.Now()
			d.ask(t.Context(), "/t/Batch", "active")
			if took := time.Since(began); took != HoldMax {
				t.Errorf("held for %v while another tenant is", took)
			}
		})
	})
	t.Run("whoever leaves", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			d := newDoor(t, quota.Limits{Requests: 1})
			for !d.quotas.TakeRequest(11, &d.limits).Over() { // until the burst is taken
			}
			ctx, leave := context.WithCancelCause(t.Context())
			time.AfterFunc(time.Millisecond, func() { leave(errors.New("gone")) })
			began := time.Now()
			d.ask(ctx, "/t/Batch", "active")
			if took := time.Since(began); took != time.Millisecond {
				t.Errorf("held for %v after it left", took-time.Millisecond)
			}
			d.nobodyIsHeld()
		})
	})
}

// TestPlaces: a tenant gets some of the places, all together no more than there
// are, and those that were left are there again, and nothing is kept of them.
func TestPlaces(t *testing.T) {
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
			t.Errorf("places were taken: %v", taken)
		}
		for id, n := range taken {
			for range n {
				p.release(id)
			}
		}
	}
	if p.mu.total != 0 || len(p.mu.byTenant) != 0 {
		t.Errorf("%d places are taken by nobody, %d tenants are remembered", p.mu.total, len(p.mu.byTenant))
	}
}
