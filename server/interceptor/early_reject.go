package interceptor

import (
	"encoding/base64"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/overload"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

const (
	// HoldMax is how long Gate delays its rejection of a rate-limited call. It equals the minimum
	// retry_after, and slows a tight retry loop to ten calls per second.
	HoldMax = quotaRetryMin
	// delayedMax limits how many calls are delayed at once; further ones are rejected immediately.
	// It is under half the streams of an HTTP/2 connection, so that delayed calls cannot block
	// other tenants that share the connection through a proxy.
	delayedMax = 100
	// delayedPerTenantMax keeps one busy tenant from using all of delayedMax. Without this limit,
	// other tenants' rejections would lose their delay, which would also reveal the busy tenant's
	// load.
	delayedPerTenantMax = delayedMax / 2
)

// GateConfig configures a Gate. All but Single are required.
type GateConfig struct {
	Directory *tenant.Directory
	Quotas    *quota.Quotas
	Defaults  quota.Limits
	Meter     *Meter
	Clock     func() time.Time
	// Single lists the non-batch RPCs, whose item count is known without reading the body.
	Single []string
}

// Gate rejects calls over a tenant's rate limit from their headers alone, without decoding, tracing
// or logging them. It checks only tenants that the Quota interceptor rate limited in the last
// second, and returns the same error. When that second ends, the tenant's next call reaches the
// interceptor again, so about one rejection a second is logged.
//
// The rejection is delayed by HoldMax, and is sent even if the tenant is back under its limit by
// then. Otherwise all delayed calls would be decoded, although the limit might admit only one.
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
func (e *earlyRejecter) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !e.Quotas.Pressed() {
		e.next.ServeHTTP(w, r)
		return
	}
	start := e.Clock()
	tenantID, exceeded := e.checkRateLimit(r, start)
	if !exceeded.Over() {
		e.next.ServeHTTP(w, r)
		return
	}
	if canDelay(r.Header) {
		e.delay(r, tenantID)
	}
	e.reject(w, r, exceeded, start)
}

// checkRateLimit returns the call's tenant and the rate limit that it exceeds, if any. It lets
// invalid and unauthorized keys pass, so that Authenticate reports the right error.
func (e *earlyRejecter) checkRateLimit(r *http.Request, now time.Time) (claim.TenantID, quota.Exceeded) {
	method := e.Meter.table[r.URL.Path]
	if method == nil || !method.Tenant || method.Class == overload.Finish || !e.errorWriter.IsSupported(r) {
		return 0, quota.Exceeded{}
	}
	p, ok := resolvePrincipal(r.Context(), e.Directory, r.Header.Get("Authorization"), now)
	if !ok || authorize(method, p) != nil || p.Tenant == nil {
		return 0, quota.Exceeded{}
	}
	limits := e.Defaults.Resolve(p.Tenant.Limits)
	return p.Tenant.ID, e.Quotas.Peek(p.Tenant.ID, &limits, slices.Contains(e.Single, r.URL.Path))
}

// delay waits for HoldMax, unless too many calls are already delayed.
func (e *earlyRejecter) delay(r *http.Request, tenantID claim.TenantID) {
	if !e.delayed.acquire(tenantID) {
		return
	}
	defer e.delayed.release(tenantID)
	timer := time.NewTimer(HoldMax)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-r.Context().Done():
	}
}

// delaySlots counts the calls that are being delayed.
type delaySlots struct {
	mu struct {
		sync.Mutex
		total    int
		byTenant map[claim.TenantID]int // has no zero entries
	}
}

func newDelaySlots() *delaySlots {
	s := &delaySlots{}
	s.mu.byTenant = map[claim.TenantID]int{}
	return s
}

func (s *delaySlots) acquire(t claim.TenantID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.total >= delayedMax || s.mu.byTenant[t] >= delayedPerTenantMax {
		return false
	}
	s.mu.total++
	s.mu.byTenant[t]++
	return true
}

func (s *delaySlots) release(t claim.TenantID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.total--
	if s.mu.byTenant[t]--; s.mu.byTenant[t] == 0 {
		delete(s.mu.byTenant, t)
	}
}

// reject counts the rejection and writes it in the client's protocol.
func (e *earlyRejecter) reject(w http.ResponseWriter, r *http.Request, exceeded quota.Exceeded, start time.Time) {
	id := r.Header.Get(RequestIDHeader)
	if !validRequestID(id) {
		id = e.ids.next()
	}
	w.Header().Set(RequestIDHeader, id)
	f := QuotaFault(exceeded)
	e.Meter.recordEarlyReject(e.Meter.table[r.URL.Path], f, e.Clock().Sub(start))
	if isUnaryConnect(r) {
		writeConnectError(w, f, id)
		return
	}
	_ = e.errorWriter.Write(w, r, f.Wire(id)) // fails only if the client has disconnected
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

// isUnaryConnect reports whether r uses the unary Connect protocol, whose errors are JSON.
func isUnaryConnect(r *http.Request) bool {
	kind := r.Header.Get("Content-Type")
	return r.Method == http.MethodGet || r.Method == http.MethodPost &&
		strings.HasPrefix(kind, "application/") &&
		!strings.HasPrefix(kind, "application/grpc") && !strings.HasPrefix(kind, "application/connect+")
}

// writeConnectError writes a quota error in Connect's format. It omits the "debug" fields, which
// clients must not rely on and which account for most of the cost of encoding and decoding.
func writeConnectError(w http.ResponseWriter, f *fault.Fault, requestID string) {
	b := make([]byte, 0, 512)
	b = append(b, `{"code":"`...)
	b = append(b, f.Code().String()...)
	b = append(b, `","message":`...)
	b = strconv.AppendQuote(b, f.Message) // valid JSON, because quota messages are plain ASCII
	b = append(b, `,"details":[`...)
	b = appendDetail(b, "warifu.v1.ErrorInfo", f.Info(requestID))
	b = append(b, ',')
	b = appendDetail(b, "google.rpc.RetryInfo", &errdetails.RetryInfo{RetryDelay: durationpb.New(f.RetryAfter())})
	b = append(b, `]}`...)
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusTooManyRequests)
	_, _ = w.Write(b) //nolint:gosec // G705: the only client input is a validated request ID
}

func appendDetail(b []byte, kind string, m proto.Message) []byte {
	b = append(b, `{"type":"`...)
	b = append(b, kind...)
	b = append(b, `","value":"`...)
	value, _ := proto.Marshal(m) // cannot fail for these messages
	b = base64.RawStdEncoding.AppendEncode(b, value)
	return append(b, `"}`...)
}
