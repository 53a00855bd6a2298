package interceptor

import (
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"connectrpc.com/connect/v2/connecthttp"

	"github.com/warifu/warifu/server/overload"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

// Bounds of holding.
const (
	// HoldMax is how long a caller over a rate, who has come back at once, is
	// held before it is refused again: one that asks in a loop asks ten times a
	// second for each of its calls, and not ten thousand times.
	// It is what callers are told to wait at least.
	HoldMax = quotaRetryMin
	// delayedMax bounds the calls that are held. Those beyond are refused at once.
	// It is below half of the streams of an HTTP/2 connection, which tenants
	// behind one proxy may share.
	delayedMax = 100
	// delayedPerTenantMax bounds those of one tenant: what another does over its rate
	// is not to show in how fast one is refused oneself, nor to spare one the wait.
	delayedPerTenantMax = delayedMax / 2
)

// GateConfig configures a Gate. All but Single are required.
type GateConfig struct {
	Directory *tenant.Directory
	Quotas    *quota.Quotas
	Defaults  quota.Limits
	Meter     *Meter
	Clock     func() time.Time
	// Single are the procedures that are about exactly one item.
	Single []string
}

// Gate refuses calls of tenants over a rate while they are only headers: nothing
// is read, decoded, traced or logged, and the counters are at hand. It looks only
// at tenants that a rate has refused within the last second, so nobody else pays,
// and the log sees each of them about once a second. What it does not refuse goes
// on to next and its interceptors, which decide; a refusal says what theirs says.
//
// A caller that is refused here has come back too early, and is held for HoldMax
// first. It is refused even if there is room by then: all that wait for the same
// token would go on together, and all but one cost a whole call.
func Gate(cfg GateConfig, next http.Handler) http.Handler {
	return &earlyRejecter{
		GateConfig: cfg, next: next, ids: newIDGenerator(),
		delayed: newDelaySlots(), errorWriter: connecthttp.NewErrorWriter(),
	}
}

type earlyRejecter struct {
	GateConfig
	next        http.Handler
	ids         *idGenerator
	delayed     *delaySlots
	errorWriter *connecthttp.ErrorWriter
}

// ServeHTTP implements http.Handler.
func (g *earlyRejecter) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !g.Quotas.Pressed() {
		g.next.ServeHTTP(w, r)
		return
	}
	start := g.Clock()
	tenantID, exceeded := g.checkRateLimit(r, start)
	if !exceeded.Over() {
		g.next.ServeHTTP(w, r)
		return
	}
	if canDelay(r.Header) {
		g.delay(r, tenantID)
	}
	g.reject(w, r, exceeded, start)
}

// checkRateLimit is what quota a call is over, and whose, as far as its headers tell. The
// zero Exceeded is for everybody else to judge: a key that is not valid, or may
// not do this, hears of that and not of quotas.
func (g *earlyRejecter) checkRateLimit(r *http.Request, now time.Time) (claim.TenantID, quota.Exceeded) {
	method := g.Meter.table[r.URL.Path]
	if method == nil || !method.Tenant || method.Class == overload.Finish || !g.errorWriter.IsSupported(r) {
		return 0, quota.Exceeded{}
	}
	p, ok := resolvePrincipal(r.Context(), g.Directory, r.Header.Get("Authorization"), now)
	if !ok || authorize(method, p) != nil || p.Tenant == nil {
		return 0, quota.Exceeded{}
	}
	limits := g.Defaults.Resolve(p.Tenant.Limits)
	return p.Tenant.ID, g.Quotas.Peek(p.Tenant.ID, &limits, slices.Contains(g.Single, r.URL.Path))
}

// delay lets a call wait for HoldMax, if there is a place, or until its caller
// leaves.
func (g *earlyRejecter) delay(r *http.Request, tenantID claim.TenantID) {
	if !g.delayed.acquire(tenantID) {
		return
	}
	defer g.delayed.release(tenantID)
	timer := time.NewTimer(HoldMax)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-r.Context().Done():
	}
}

// delaySlots are those of calls that are held, by tenant.
type delaySlots struct {
	mu struct {
		sync.Mutex
		total    int
		byTenant map[claim.TenantID]int // without those that have none
	}
}

func newDelaySlots() *delaySlots {
	p := &delaySlots{}
	p.mu.byTenant = map[claim.TenantID]int{}
	return p
}

func (p *delaySlots) acquire(t claim.TenantID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.total >= delayedMax || p.mu.byTenant[t] >= delayedPerTenantMax {
		return false
	}
	p.mu.total++
	p.mu.byTenant[t]++
	return true
}

func (p *delaySlots) release(t claim.TenantID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.total--
	if p.mu.byTenant[t]--; p.mu.byTenant[t] == 0 {
		delete(p.mu.byTenant, t)
	}
}

// reject answers in the caller's protocol, and counts.
func (g *earlyRejecter) reject(w http.ResponseWriter, r *http.Request, exceeded quota.Exceeded, start time.Time) {
	id := r.Header.Get(RequestIDHeader)
	if !validRequestID(id) {
		id = g.ids.next()
	}
	w.Header().Set(RequestIDHeader, id)
	f := QuotaFault(exceeded)
	g.Meter.recordEarlyReject(g.Meter.table[r.URL.Path], f, g.Clock().Sub(start))
	if isUnaryConnect(r) {
		writeConnectError(w, f, id)
		return
	}
	_ = g.errorWriter.Write(w, r, f.Wire(id)) // fails only when the caller is gone
}

// canDelay reports whether the client's timeout, if it has one, is at least a second.
// A client that timed out during the delay would not learn that nothing was applied.
// A call with a malformed timeout is not delayed.
func canDelay(h http.Header) bool {
	if ms := h.Get("Connect-Timeout-Ms"); ms != "" && !atLeastOneSecond(ms, connectTimeoutDigitsMax, time.Millisecond) {
		return false
	}
	timeout := h.Get("Grpc-Timeout")
	if timeout == "" {
		return true
	}
	last := len(timeout) - 1
	unit, ok := grpcTimeoutUnits[timeout[last]]
	return ok && atLeastOneSecond(timeout[:last], grpcTimeoutDigitsMax, unit)
}

// Limits from the Connect and gRPC protocol specifications.
const (
	connectTimeoutDigitsMax = 10
	grpcTimeoutDigitsMax    = 8
)

var grpcTimeoutUnits = map[byte]time.Duration{
	'H': time.Hour, 'M': time.Minute, 'S': time.Second, 'm': time.Millisecond, 'u': time.Microsecond, 'n': time.Nanosecond,
}

// atLeastOneSecond compares in the given unit, because a valid timeout can overflow a time.Duration.
func atLeastOneSecond(digits string, digitsMax int, unit time.Duration) bool {
	n, err := strconv.ParseInt(digits, 10, 64)
	return err == nil && len(digits) <= digitsMax && n >= max(1, int64(time.Second/unit))
}
