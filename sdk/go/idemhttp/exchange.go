package idemhttp

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/cors"
	"github.com/warifu/warifu/sdk/go/shared/rpcwire"
)

// exchange is the middleware's state for one HTTP request. It claims the request's idempotency key
// from a backend: a Warifu client, or an inbox that runs the handler in a database transaction.
type exchange struct {
	m    *Middleware
	w    http.ResponseWriter
	r    *http.Request
	next http.Handler

	host  string      // from hostName, before the handler can change the headers
	body  []byte      // nil when it was not read
	proto []byte      // the normalized form of a binary Protobuf body, or nil
	begin func() bool // called as the handler starts; false if the client has disconnected

	event     warifu.Event // the event to claim; claim may replace it with previous
	previous  warifu.Event // the event under Config.Previous, if any
	currentID string       // the event ID under the current settings
	unusable  error        // in observe mode, why the event has no digests
	authentic bool         // the request is a webhook with a valid signature, or with one that the handler checks
	// contentSum is the digest of an unverified webhook, whose claim has none of its content.
	contentSum string

	state   *runState
	expires time.Time
	capture *capture
	ran     bool
	// Results of the handler's latest run.
	response capturedResponse
	action   keyAction
	panicked any // a panic after a complete response; raised again once the response is sent
	// awaitsEcho means that the handler wrote nothing and runs in the Echo web framework, whose
	// error handler may still respond.
	awaitsEcho bool
}

// serve claims the key, and sends the handler's response, the stored response or an error.
func (x *exchange) serve() {
	ctx, begin, end := detachContext(x.r)
	defer end()
	x.begin, x.host = begin, hostName(x.r)
	defer x.awaitWrites() // after a panic too
	result, err := x.claim(ctx)
	switch {
	case x.awaitWrites():
		x.m.cfg.Logger.WarnContext(ctx, "idemhttp: disconnected a client that read too slowly",
			"consumer", x.m.cfg.Consumer, "event_id", x.event.ID, "stored", result.Accepted, "error", err)
		x.abort()
	case x.capture != nil && x.capture.watch.fired.Load():
		x.m.cfg.Logger.WarnContext(ctx, "idemhttp: stopped a stream whose client had gone",
			"consumer", x.m.cfg.Consumer, "event_id", x.event.ID, "stored", result.Accepted, "error", err)
		x.abort()
	case result.Replayed:
		x.replay(&result.Stored)
	case x.awaitsEcho:
		x.deferToEcho()
	case x.ran:
		x.respond(result.Accepted, err)
	default:
		p, retryAfter := problemForError(err)
		if x.r.Context().Err() == nil || x.m.webhook != nil { // a disconnect matters only if the sender may not retry
			x.logFailure(p, err)
		}
		x.writeProblem(p, nil, retryAfter)
	}
	if x.panicked != nil {
		panic(x.panicked)
	}
}

func (x *exchange) awaitWrites() (dropped bool) { return x.capture != nil && x.capture.awaitWrites() }

// claimOptions returns the options for the claim. They include the trace ID from the request's
// traceparent header, unless the HTTP server already traces the request. The header is not put in
// the context, where a client could use it to force sampling.
func (x *exchange) claimOptions() []warifu.ClaimOption {
	if len(x.r.Header["Traceparent"]) == 0 || trace.SpanContextFromContext(x.r.Context()).IsValid() {
		return x.m.opts
	}
	remote := propagation.TraceContext{}.Extract(x.r.Context(), propagation.HeaderCarrier(x.r.Header))
	return append(slices.Clip(x.m.opts), warifu.WithTraceID(trace.SpanContextFromContext(remote).TraceID()))
}

// detachContext returns the context for the claim and the handler. A client disconnect cancels it
// only until begin is called, just before the handler starts. begin returns false if the client has
// already disconnected. The request's deadline always applies. Call end to release the context.
func detachContext(r *http.Request) (ctx context.Context, begin func() bool, end func()) {
	ctx = context.WithoutCancel(r.Context())
	cancelDeadline := func() {}
	if at, ok := r.Context().Deadline(); ok {
		ctx, cancelDeadline = context.WithDeadline(ctx, at)
	}
	ctx, cancel := context.WithCancel(ctx)
	if r.Context().Err() != nil { // AfterFunc would cancel asynchronously, possibly after the claim is sent
		cancel()
	}
	begin = context.AfterFunc(r.Context(), cancel)
	return ctx, begin, func() {
		_ = begin() // unregisters the AfterFunc
		cancel()
		cancelDeadline()
	}
}

// handle returns these errors so that the backend does not store the response.
var (
	errOutcomeUnknown = errors.New("idemhttp: the handler's outcome is unknown")
	errReleased       = errors.New("idemhttp: the key was released")
)

// handle is the backend's callback. It runs the handler and converts the response to a completion
// or an error. A transactional backend calls it again to retry. That fails if the first response
// was streamed, because the client already has part of it.
func (x *exchange) handle(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
	switch {
	case x.ran && x.response.streaming:
		return warifu.Completion{}, errOutcomeUnknown
	case !x.ran && !x.begin():
		return warifu.Completion{}, warifu.Retryable(context.Cause(x.r.Context()))
	}
	x.ran, x.action, x.response = true, actionLeave, capturedResponse{}
	x.state = &runState{grant: g, eventID: x.currentID, outer: runStateOf(ctx)}
	x.expires = time.Time{}
	if !g.Unprotected { // an unprotected run has no record, and so no expiry
		x.expires = x.m.expiry(ctx)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watch := &watchdog{
		limit: 2 * min(x.m.cfg.SlowClientTimeout, math.MaxInt64/2), cancel: cancel,
		disconnected: x.r.Context().Done(), stopped: make(chan struct{}),
	}
	defer watch.stop()
	x.capture = newCapture(newSender(ctx, x.w, x.m.cfg.SlowClientTimeout), watch, x.w.Header().Clone(), x.m.cfg.ResponseBytesMax, x.addHandlerHeaders)
	ctx = context.WithValue(ctx, runStateKey{}, x.state)
	x.callHandler(ctx)
	x.response = x.capture.close()
	x.m.rememberCORS(x.r, x.r.Method, x.response.header)
	x.awaitsEcho = !x.response.written && ctx.Err() == nil && behindEcho(x.w)
	x.action = x.keyAction(ctx)
	switch x.action {
	case actionRelease:
		return warifu.Completion{}, warifu.Retryable(errReleased)
	case actionLeave:
		if cause := x.state.failed.Load(); cause != nil {
			return warifu.Completion{}, fmt.Errorf("%w: %w", errOutcomeUnknown, *cause)
		}
		return warifu.Completion{}, errOutcomeUnknown
	case actionStore, actionReject:
	}
	c, dropped := x.completion()
	if x.contentSum != "" {
		c.Metadata[metaContentSum] = x.contentSum
	}
	if len(dropped) > 0 {
		x.m.cfg.Logger.WarnContext(ctx, "idemhttp: response headers are too long to store", "event_id", x.event.ID, "names", dropped)
	}
	if x.action == actionReject {
		return warifu.Completion{}, warifu.Reject(c)
	}
	return c, nil
}

var errPanicked = errors.New("idemhttp: the handler panicked")

// callHandler runs the wrapped handler. After a panic the outcome is unknown, unless the response
// was already complete.
func (x *exchange) callHandler(ctx context.Context) {
	returned := false
	defer func() {
		if returned {
			return
		}
		if x.capture.watch.fired.Load() { // the watchdog stopped the stream after a disconnect, so ErrAbortHandler is expected
			panicked := recover()
			if err, _ := panicked.(error); !errors.Is(err, http.ErrAbortHandler) {
				panic(panicked)
			}
			return
		}
		// A complete response is stored despite the panic, except in a transaction, where the
		// handler's database writes may be incomplete.
		if x.capture.isComplete() && ctx.Value(txKey{}) == nil {
			if x.panicked = recover(); x.panicked == http.ErrAbortHandler { //nolint:errorlint // net/http compares it this way
				panic(http.ErrAbortHandler)
			}
			x.m.errorLog.ErrorContext(ctx, "idemhttp: the handler panicked after responding", "event_id", x.event.ID, "stack", string(debug.Stack()))
			return
		}
		x.logFailure(&outcomeUnknown, errPanicked)
		if !x.capture.isStreaming() { // for the response of a recovery middleware
			x.addCommonHeaders(x.w.Header())
		}
		if behindEcho(x.w) {
			x.recoverThroughEcho()
		}
	}()
	r := x.request(ctx)
	restrictEncodings(r)
	x.serveNext(x.capture, r)
	returned = true
}

// serveNext calls the wrapped handler with r, a copy of the request. It then deletes the copy's
// multipart files, because net/http deletes only the original's.
func (x *exchange) serveNext(w http.ResponseWriter, r *http.Request) {
	defer func() {
		if r.MultipartForm != nil && r.MultipartForm != x.r.MultipartForm {
			_ = r.MultipartForm.RemoveAll()
		}
	}()
	x.next.ServeHTTP(w, r)
}

// abort breaks the connection, so that the client cannot mistake a partial response for a complete
// one. failWrites ensures this even if a recovery middleware swallows the panic.
func (x *exchange) abort() {
	failWrites(x.w)
	panic(http.ErrAbortHandler)
}

// keyAction decides what happens to the key after a run. A cancelled handler that wrote nothing has
// not succeeded, although net/http would send 200 for it.
func (x *exchange) keyAction(ctx context.Context) keyAction {
	switch {
	case x.state.released.Load():
		return actionRelease
	case x.state.failed.Load() != nil, !x.response.written && ctx.Err() != nil, x.awaitsEcho:
		return actionLeave
	case x.capture.watch.fired.Load() && ctx.Value(txKey{}) != nil: // a stopped handler's partial transaction must not commit
		return actionLeave
	}
	return x.m.cfg.keyAction(x.r, x.response.status, x.response.header)
}

// respond sends the handler's response in three cases: it was stored, the key was released for a
// retry, or it is an HTTP error that is not meant to be stored. Otherwise respond tells the client
// that the outcome is unknown.
//
// A RejectedError alone does not prove that a rejection was stored, because the backend may have
// rolled back its transaction. The accepted argument must be true as well.
func (x *exchange) respond(accepted bool, err error) {
	var rejection *warifu.RejectedError
	isStored := x.action == actionStore && err == nil || x.action == actionReject && accepted && errors.As(err, &rejection)
	falseSuccess := x.action == actionLeave && (!x.response.written || x.response.status < http.StatusBadRequest)
	switch {
	case isStored, !falseSuccess && (x.action == actionRelease || x.action == actionLeave):
		if x.action == actionLeave {
			x.logFailure(&outcomeUnknown, fmt.Errorf("status %d: %w", x.response.status, cmp.Or(err, errOutcomeUnknown)))
		}
		x.capture.send()
	case x.response.streaming:
		x.logFailure(&outcomeUnknown, err)
		x.abort()
	default:
		x.logFailure(&outcomeUnknown, err)
		_, retryAfter := problemForError(err)
		x.writeProblem(&outcomeUnknown, nil, retryAfter)
	}
}

func (x *exchange) replay(s *warifu.Stored) {
	if x.ran && x.response.streaming {
		x.abort() // this run's headers are already sent
	}
	if x.storedForAnotherHost(s) {
		x.writeProblem(&hostMismatch, errOtherHost, 0)
		return
	}
	p, err := x.m.readStored(s)
	if err != nil {
		x.logFailure(&internal, err)
	}
	if p.status == 0 || err != nil || p.lacksMessage(x.r) { // the event is completed, but has no usable HTTP response
		// Webhooks get 200 instead of 410 Gone, which could make their sender disable the endpoint.
		if (s.Outcome != warifu.Succeeded || err != nil || p.status != 0) && x.m.cfg.Webhook == nil {
			x.w.Header().Set(x.m.cfg.ReplayedHeader, "true")
			x.writeProblem(&responseGone, nil, 0)
			return
		}
		p.status, p.header = http.StatusOK, http.Header{}
		if s.ContentType != "" {
			p.header.Set("Content-Type", s.ContentType)
		}
	}
	h := x.w.Header()
	h.Set(x.m.cfg.ReplayedHeader, "true")
	if x.m.cfg.Stripe && p.status >= http.StatusInternalServerError {
		h.Set("Stripe-Should-Retry", "false") // a retry would get the same replay
	}
	x.expires = p.expires
	p.decodeFor(x.r)
	x.replayCORS(p.header)
	p.write(x.w, func() { x.addCommonHeaders(h); setExpires(h, x.expires) })
}

// writeProblem sends an RFC 9457 error. It includes the cause, except for an internal error.
func (x *exchange) writeProblem(p *problem, cause error, retryAfter time.Duration) {
	detail := ""
	if cause != nil && p != &internal {
		detail = cause.Error()
	}
	d := p.document(x.m.cfg.ProblemBase, x.m.cfg.Stripe, detail)
	d.EventID = x.event.ID
	if rpcwire.ProtocolOf(x.r.Header) == rpcwire.ConnectUnary {
		d.Code, d.Message = rpcwire.CodeFor(d.Status).Name, strings.TrimSpace(p.slug+": "+p.title+" "+detail)
	}
	x.addCORS()
	x.addCommonHeaders(x.w.Header())
	p.write(x.w, &d, retryAfter)
}

// addHandlerHeaders adds the middleware's headers to a handler's response.
func (x *exchange) addHandlerHeaders(h http.Header, status int) {
	h.Del(x.m.cfg.ReplayedHeader) // only replays may have this header
	x.addCommonHeaders(h)
	if action := x.m.cfg.keyAction(x.r, status, h); (action == actionStore || action == actionReject) && !x.state.released.Load() && x.state.failed.Load() == nil {
		setExpires(h, x.expires)
	}
}

// addCommonHeaders adds the key and the event ID, and exposes the middleware's headers for CORS.
func (x *exchange) addCommonHeaders(h http.Header) {
	if name := x.m.cfg.Key.header; name != "" && len(x.r.Header.Values(name)) == 1 {
		h.Set(name, x.r.Header.Get(name))
	}
	if x.event.ID != "" {
		h.Set(headerEventID, x.event.ID)
	}
	addToList(h, cors.ExposeHeaders, x.m.expose)
}

// request returns a copy of the request, with the body restored if the middleware has read it.
func (x *exchange) request(ctx context.Context) *http.Request {
	r := x.r.WithContext(ctx)
	if x.body == nil {
		return r
	}
	r.Body, r.ContentLength, r.TransferEncoding = io.NopCloser(bytes.NewReader(x.body)), int64(len(x.body)), nil
	return r
}

// logFailure logs server-side problems and, only for webhooks, client errors.
func (x *exchange) logFailure(p *problem, err error) {
	if x.m.webhook != nil {
		x.m.webhook.logRejection(x.r, p.slug, x.event.Description.Reference, x.event.ID, err)
		return
	}
	logger := x.m.cfg.Logger
	if p == &internal {
		logger = x.m.errorLog
	} else if p != &unavailable && p != &outcomeUnknown && p != &inDoubt {
		return
	}
	logger.ErrorContext(x.r.Context(), "idemhttp: request failed", "problem", p.slug, "consumer", x.m.cfg.Consumer, "event_id", x.event.ID, "error", err)
}
