package idemrpc

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/internal/idem"
	"github.com/warifu/warifu/sdk/go/internal/observe"
	"github.com/warifu/warifu/sdk/go/internal/rpc"
)

// Middleware makes unary methods idempotent. Pass it to an adapter, which calls its methods. It is
// safe for concurrent use.
type Middleware struct {
	cfg    Config
	engine http.Handler
}

// New returns a Middleware, or an error that lists every invalid setting in c.
func New(c Config) (*Middleware, error) {
	c.KeyHeader = cmp.Or(c.KeyHeader, idem.HeaderKey)
	c.HandlerTimeout = cmp.Or(c.HandlerTimeout, handlerTimeoutDefault)
	c.ResponseBytesMax = cmp.Or(c.ResponseBytesMax, responseBytesDefault)
	m := &Middleware{cfg: c}
	deny := slices.Clone(c.DenyHeaders)
	for _, name := range slices.Concat(c.DenyHeaders, idem.NeverStoredHeaders) {
		deny = append(deny, trailerPrefix+name)
	}
	allow := slices.Clone(c.AllowHeaders)
	for _, name := range c.AllowHeaders {
		allow = append(allow, trailerPrefix+name)
	}
	if len(allow) > 0 { // a stored reply needs these
		allow = append(allow, "Content-Type", headerCode, headerOmitted)
	}
	engine, err := idemhttp.New(idemhttp.Config{
		Backend: newBackend(c.Backend), Consumer: c.Consumer, Principal: c.Principal, Scope: c.Scope, Previous: c.Previous,
		Key: idemhttp.Header(c.KeyHeader), OmitKey: c.OmitKey, Time: c.Time, Wait: c.Wait, Lease: c.Lease, ReplayAcrossHosts: c.ReplayAcrossHosts,
		Recoveries:       c.Recoveries,
		ResponseBytesMax: c.ResponseBytesMax, ServerErrors: c.ServerErrors, AllowHeaders: allow, DenyHeaders: deny, Logger: c.Logger,
		Fingerprint: idemhttp.Fingerprint{Scheme: schemeKnown, Content: m.fingerprint},
		Route:       func(r *http.Request) string { return r.URL.Path },
	})
	if err := errors.Join(c.validate(), errors.Unwrap(err)); err != nil {
		return nil, fmt.Errorf("idemrpc: %w", err)
	}
	m.engine = engine.Wrap(http.HandlerFunc(m.handle))
	return m, nil
}

// exchange is the state of one call, which the engine's callbacks find in their context.
type exchange struct {
	call        *rpc.Call
	request     proto.Message
	original    proto.Message // a copy of request from before the handler first ran
	digestOfAll [sha256.Size]byte
}

type exchangeKey struct{}

func exchangeOf(ctx context.Context) *exchange { return ctx.Value(exchangeKey{}).(*exchange) }

// Covers reports whether calls of the method need to go through [Middleware.Unary] or
// [Middleware.CheckStream].
func (m *Middleware) Covers(method rpc.Method) bool {
	service := method.Procedure[:strings.LastIndexByte(method.Procedure, '/')+1]
	return slices.Contains(m.cfg.Methods, method.Procedure) ||
		!method.ReadOnly() && (len(m.cfg.Methods) == 0 || slices.Contains(m.cfg.Methods, service))
}

// CheckStream returns an error if a streaming call has a key, because its caller then relies on
// deduplication. request is one of the call's messages, or nil.
func (m *Middleware) CheckStream(header http.Header, request any) *status.Status {
	if len(m.cfg.keys(header, rpc.AsProto(request))) == 0 {
		return nil
	}
	return m.refuse(context.Background(), "A streaming call cannot be deduplicated. Send it without a key.")
}

// refuse returns the error for a call that cannot be deduplicated. In observe mode, it counts the call
// and returns nil.
func (m *Middleware) refuse(ctx context.Context, reason string) *status.Status {
	if !observe.On(m.cfg.Backend) {
		return unsupported(reason)
	}
	observe.CountUnusable(ctx, m.cfg.Backend, m.cfg.Consumer, errors.New(reason))
	return nil
}

// Unary runs the call's handler once per key.
func (m *Middleware) Unary(ctx context.Context, call *rpc.Call) rpc.Outcome {
	x := &exchange{call: call, request: rpc.AsProto(call.Request)}
	keys := m.cfg.keys(call.Header, x.request)
	harmless := call.Level == descriptorpb.MethodOptions_IDEMPOTENT && !slices.Contains(m.cfg.Methods, call.Procedure)
	switch {
	case len(keys) == 0 && (m.cfg.Optional || harmless):
		return rpc.Outcome{Pass: true}
	case x.request == nil:
		if refusal := m.refuse(ctx, "Only a method with a Protobuf schema can be deduplicated."); refusal != nil {
			return rpc.Outcome{Reply: &rpc.Reply{Status: refusal}}
		}
		return rpc.Outcome{Pass: true}
	}
	if !observe.On(m.cfg.Backend) { // HandlerTimeout could fail the handler
		var cancel func()
		ctx, cancel = m.replaceDeadline(ctx)
		defer cancel()
	}
	w := &recorder{header: http.Header{}}
	m.engine.ServeHTTP(w, m.httpRequest(call, keys).WithContext(context.WithValue(ctx, exchangeKey{}, x)))
	return m.outcome(w, call.Method)
}

// replaceDeadline turns the caller's deadline into a cancellation, which idemhttp ignores once the
// handler runs. A handler that was stopped halfway would leave the outcome unknown.
func (m *Middleware) replaceDeadline(caller context.Context) (context.Context, func()) {
	deadline := time.Now().Add(m.cfg.HandlerTimeout)
	if at, ok := caller.Deadline(); ok && at.After(deadline) {
		deadline = at
	}
	ctx, cancel := context.WithDeadline(context.WithoutCancel(caller), deadline)
	if caller.Err() != nil { // AfterFunc would cancel asynchronously
		cancel()
	}
	stop := context.AfterFunc(caller, cancel)
	return ctx, func() { stop(); cancel() }
}

// httpRequest returns the call as idemhttp sees it, which is the same in every protocol.
func (m *Middleware) httpRequest(call *rpc.Call, keys []string) *http.Request {
	header := http.Header{}
	maps.Copy(header, call.Header)
	for _, name := range []string{"Content-Type", "Connect-Protocol-Version", "Accept-Encoding"} {
		header.Del(name)
	}
	header[http.CanonicalHeaderKey(m.cfg.KeyHeader)] = keys
	return &http.Request{Method: http.MethodPost, URL: &url.URL{Path: call.Procedure}, Host: header.Get("Host"), Header: header, Body: http.NoBody}
}

// handle is the handler that idemhttp wraps.
func (m *Middleware) handle(w http.ResponseWriter, r *http.Request) {
	x := exchangeOf(r.Context())
	if x.original == nil {
		x.original = proto.Clone(x.request)
	} else { // a transaction is being retried, and the first run may have changed the request
		proto.Reset(x.request)
		proto.Merge(x.request, x.original)
	}
	reply := x.call.Handle(r.Context())
	m.writeReply(w, &reply)
}
