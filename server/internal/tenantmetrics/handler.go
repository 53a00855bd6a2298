// Package tenantmetrics serves a tenant's own metrics in Prometheus' text format. Every value comes
// from the store, so a scrape gets the same figures from any server.
//
// A scrape counts as one request towards the tenant's rate limit. It fails with status 503 while the store
// is unavailable.
//
// A declared consumer's counters start at zero. When no place is left for an undeclared consumer, one
// without claims for a week gives up its place. A key with a consumer prefix does not see the sum of the
// unnamed consumers, so declare the ones that it watches.
package tenantmetrics

import (
	"bytes"
	"context"
	"net/http"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/prometheus/common/expfmt"

	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/consumerusage"
	"github.com/warifu/warifu/server/internal/traffic"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/server/overload"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
)

// Path is the HTTP route. It is also the procedure name that the interceptors see.
const Path = "/v1/metrics"

// Method returns the route's entry for the method table.
func Method() *interceptor.Method {
	return &interceptor.Method{Name: "TenantMetrics", Scope: tenant.ScopeRead, Class: overload.Console}
}

// Config holds the dependencies of a Handler. All are required.
type Config struct {
	// Interceptors are those of every RPC, so a scrape has the same access rules, limits and logs.
	Interceptors  []connect.ServerInterceptor
	Directory     *tenant.Directory
	Traffic       *traffic.Recorder
	Usage         *consumerusage.Cache
	QuotaDefaults quota.Limits
}

// Handler serves Path. It is safe for concurrent use.
type Handler struct {
	cfg        Config
	dispatcher *connect.Server
	errors     *connecthttp.ErrorWriter
}

// New returns a Handler.
func New(cfg Config) *Handler {
	h := &Handler{cfg: cfg, dispatcher: connect.NewServer(cfg.Interceptors...), errors: connecthttp.NewErrorWriter()}
	h.dispatcher.Register(connect.Method{Spec: connect.Spec{Procedure: Path, StreamType: connect.StreamTypeUnary}, Handler: h.serve})
	return h
}

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	info := &connect.CallInfo{PeerAddr: r.RemoteAddr, Protocol: connect.ProtocolNameConnect}
	for _, name := range []string{"Authorization", interceptor.RequestIDHeader, "Traceparent"} {
		info.RequestHeader().Set(name, r.Header.Get(name))
	}
	s := &scrape{request: request{tenant: r.URL.Query().Get("tenant")}}
	err := h.dispatcher.Call(r.Context(), Path, info, s)
	for _, name := range []string{"WWW-Authenticate", interceptor.RequestIDHeader} {
		if value := info.ResponseHeader().Get(name); value != "" {
			w.Header().Set(name, value)
		}
	}
	// Writes fail only if the client has disconnected.
	if err != nil {
		_ = h.errors.Write(w, r, err)
		return
	}
	w.Header().Set("Content-Type", string(expfmt.NewFormat(expfmt.TypeTextPlain)))
	_, _ = w.Write(s.response.text)
}

func (h *Handler) serve(ctx context.Context, _ connect.Spec, stream connect.ServerStream) error {
	var req request
	if err := stream.Receive(&req); err != nil {
		return err
	}
	actor, err := wire.ResolveActor(ctx, h.cfg.Directory, req.tenant)
	if err != nil {
		return err
	}
	v := view{tenant: actor.Tenant, reader: actor.Call.Principal, limits: h.cfg.QuotaDefaults.Resolve(actor.Tenant.Limits)}
	if v.usage, err = h.cfg.Usage.Usage(ctx, v.tenant.ID); err != nil {
		return apierr.ForRead(err)
	}
	// Counters are never cached. The previous scrape may have reached a server with a newer copy, and
	// Prometheus would take the lower value for a reset.
	if v.totals, err = h.cfg.Traffic.Totals(ctx, v.tenant.ID); err != nil {
		return apierr.ForRead(err)
	}
	var text bytes.Buffer
	for _, f := range v.families() {
		if _, err := expfmt.MetricFamilyToText(&text, f); err != nil {
			return fault.Internal(err)
		}
	}
	return stream.Send(&response{text.Bytes()})
}

type (
	request  struct{ tenant string }
	response struct{ text []byte }
)

// scrape presents an HTTP request to the interceptors as a unary call.
type scrape struct {
	request  request
	response response
}

func (s *scrape) Receive(msg any) error {
	if m, ok := msg.(*request); ok {
		*m = s.request
	}
	return nil
}

func (*scrape) SendHeaders() error { return nil }

func (s *scrape) Send(msg any) error {
	if m, ok := msg.(*response); ok {
		s.response = *m
	}
	return nil
}
