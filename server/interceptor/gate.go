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
	// heldMax bounds the calls that are held. Those beyond are refused at once.
	// It is below half of the streams of an HTTP/2 connection, which tenants
	// behind one proxy may share.
	heldMax = 100
	// heldOfTenantMax bounds those of one tenant: what another does over its rate
	// is not to show in how fast one is refused oneself, nor to spare one the wait.
	heldOfTenantMax = heldMax / 2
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
	return &gatekeeper{
		GateConfig: cfg, next: next, ids: newIDs(),
		held: newPlaces(), wire: connecthttp.NewErrorWriter(),
	}
}

type gatekeeper struct {
	GateConfig
	next http.Handler
	ids  *ids
	held *places
	wire *connecthttp.ErrorWriter
}

// ServeHTTP implements http.Handler.
func (g *gatekeeper) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !g.Quotas.Pressed() {
		g.next.ServeHTTP(w, r)
		return
	}
	began := g.Clock()
	whose, over := g.over(r, began)
	if !over.Over() {
		g.next.ServeHTTP(w, r)
		return
	}
	if canDelay(r.Header) {
		g.hold(r, whose)
	}
	g.refuse(w, r, over, began)
}

// over is what quota a call is over, and whose, as far as its headers tell. The
// zero Exceeded is for everybody else to judge: a key that is not valid, or may
// not do this, hears of that and not of quotas.
func (g *gatekeeper) over(r *http.Request, now time.Time) (claim.TenantID, quota.Exceeded) {
	method := g.Meter.table[r.URL.Path]
	if method == nil || !method.Tenant || method.Class == overload.Finish || !g.wire.IsSupported(r) {
		return 0, quota.Exceeded{}
	}
	p, ok := principal(r.Context(), g.Directory, r.Header.Get("Authorization"), now)
	if !ok || refusal(method, p) != nil || p.Tenant == nil {
		return 0, quota.Exceeded{}
	}
	limits := g.Defaults.Resolve(p.Tenant.Limits)
	return p.Tenant.ID, g.Quotas.Peek(p.Tenant.ID, &limits, slices.Contains(g.Single, r.URL.Path))
}

// hold lets a call wait for HoldMax, if there is a place, or until its caller
// leaves.
func (g *gatekeeper) hold(r *http.Request, whose claim.TenantID) {
	if !g.held.take(whose) {
		return
	}
	defer g.held.leave(whose)
	timer := time.NewTimer(HoldMax)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-r.Context().Done():
	}
}

// places are those of calls that are held, by tenant.
type places struct {
	mu struct {
		sync.Mutex
		all int
		of  map[claim.TenantID]int // without those that have none
	}
}

func newPlaces() *places {
	p := &places{}
	p.mu.of = map[claim.TenantID]int{}
	return p
}

func (p *places) take(t claim.TenantID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.all >= heldMax || p.mu.of[t] >= heldOfTenantMax {
		return false
	}
	p.mu.all++
	p.mu.of[t]++
	return true
}

func (p *places) leave(t claim.TenantID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.all--
	if p.mu.of[t]--; p.mu.of[t] == 0 {
		delete(p.mu.of, t)
	}
}

// refuse answers in the caller's protocol, and counts.
func (g *gatekeeper) refuse(w http.ResponseWriter, r *http.Request, over quota.Exceeded, began time.Time) {
	id := r.Header.Get(RequestIDHeader)
	if !validRequestID(id) {
		id = g.ids.next()
	}
	w.Header().Set(RequestIDHeader, id)
	f := QuotaFault(over)
	g.Meter.refused(g.Meter.table[r.URL.Path], f, g.Clock().Sub(began))
	if unaryConnect(r) {
		writeConnect(w, f, id)
		return
	}
	_ = g.wire.Write(w, r, f.Wire(id)) // fails only when the caller is gone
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
