package idemhttp

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"runtime/debug"
	"slices"
	"time"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	warifu "github.com/warifu/warifu/sdk/go"
)

// exchange is one request and its response.
type exchange struct {
	m    *Middleware
	w    http.ResponseWriter
	r    *http.Request
	next http.Handler

	body  []byte // nil when it was not read
	event warifu.Event
	begin func() bool // false: the client is gone, and nothing has begun

	scope   *scope
	expires time.Time
	capture *capture
	ran     bool
	// Of the last run:
	response response
	verdict  verdict
	panicked any // after a complete response; raised again once that is sent
	// awaitsEcho: nothing was written, and Echo's error handler may still respond.
	awaitsEcho bool
}

// serve asks the backend and sends what comes of it.
func (x *exchange) serve() {
	ctx, begin, end := detached(x.r)
	defer end()
	x.begin = begin
	defer x.awaitWrites() // after a panic too
	result, err := doRelaxed(ctx, x.m.backend, x.event, new(bool), x.handle, x.claimOptions())
	switch {
	case x.awaitWrites():
		x.m.c.Logger.WarnContext(ctx, "idemhttp: disconnected a client that read too slowly",
			"consumer", x.m.c.Consumer, "stored", result.Accepted, "error", err)
		x.abort()
	case x.capture != nil && x.capture.watch.fired.Load():
		x.m.c.Logger.WarnContext(ctx, "idemhttp: stopped a stream whose client had gone",
			"consumer", x.m.c.Consumer, "stored", result.Accepted, "error", err)
		x.abort()
	case result.Replayed:
		x.replay(&result.Stored)
	case x.awaitsEcho:
		x.deferToEcho()
	case x.ran:
		x.answer(result.Accepted, err)
	default:
		p, after := refusal(err)
		if x.r.Context().Err() == nil { // else it is the client that ended it
			x.log(p, err)
		}
		x.refuse(p, nil, after)
	}
	if x.panicked != nil {
		panic(x.panicked)
	}
}

func (x *exchange) awaitWrites() (dropped bool) { return x.capture != nil && x.capture.awaitWrites() }

// claimOptions adds the ID in the request's traceparent header, unless the server
// already traces the request. The header is not put in the context, where a client
// could use it to force sampling.
func (x *exchange) claimOptions() []warifu.ClaimOption {
	if len(x.r.Header["Traceparent"]) == 0 || trace.SpanContextFromContext(x.r.Context()).IsValid() {
		return x.m.opts
	}
	remote := propagation.TraceContext{}.Extract(x.r.Context(), propagation.HeaderCarrier(x.r.Header))
	return append(slices.Clip(x.m.opts), warifu.WithTraceID(trace.SpanContextFromContext(remote).TraceID()))
}

// detached is the context of a request under a key. The client's leaving ends it
// only until begin is called, which says whether it was in time; from then on only
// the server's own deadline does, and the loss of the lease, which the backend adds.
func detached(r *http.Request) (ctx context.Context, begin func() bool, end func()) {
	ctx = context.WithoutCancel(r.Context())
	late := func() {}
	if at, ok := r.Context().Deadline(); ok {
		ctx, late = context.WithDeadline(ctx, at)
	}
	ctx, leave := context.WithCancel(ctx)
	if r.Context().Err() != nil { // AfterFunc would say so only after a while, and the claim be under way
		leave()
	}
	begin = context.AfterFunc(r.Context(), leave)
	return ctx, begin, func() {
		_ = begin() // nobody asks any more
		leave()
		late()
	}
}

// errLeft and errReleased are the handler's status, as an error for the backend.
var (
	errLeft     = errors.New("idemhttp: the handler's outcome is unknown")
	errReleased = errors.New("idemhttp: the key was released")
)

// handle runs the handler, and judges. A backend whose transaction has to be
// repeated calls it again; a response that has been sent already cannot be taken
// back, and is cut off.
func (x *exchange) handle(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
	switch {
	case x.ran && x.response.streaming:
		return warifu.Completion{}, errLeft
	case !x.ran && !x.begin():
		return warifu.Completion{}, warifu.Retryable(context.Cause(x.r.Context()))
	}
	x.ran, x.verdict, x.response = true, left, response{}
	x.scope = &scope{grant: g, outer: scopeOf(ctx)}
	x.expires = time.Time{}
	if !g.Unprotected { // nothing is remembered yet
		x.expires = x.m.expiry(ctx)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watch := &watchdog{
		limit: 2 * min(x.m.c.SlowClientTimeout, math.MaxInt64/2), cancel: cancel,
		disconnected: x.r.Context().Done(), stopped: make(chan struct{}),
	}
	defer watch.stop()
	x.capture = newCapture(newSender(ctx, x.w, x.m.c.SlowClientTimeout), watch, x.w.Header().Clone(), x.m.c.ResponseBytesMax, x.own)
	ctx = context.WithValue(ctx, scopeKey{}, x.scope)
	x.run(ctx)
	x.response = x.capture.close()
	x.awaitsEcho = !x.response.written && ctx.Err() == nil && behindEcho(x.w)
	x.verdict = x.judge(ctx)
	switch x.verdict {
	case released:
		return warifu.Completion{}, warifu.Retryable(errReleased)
	case left:
		if why := x.scope.failed.Load(); why != nil {
			return warifu.Completion{}, fmt.Errorf("%w: %w", errLeft, *why)
		}
		return warifu.Completion{}, errLeft
	case stored, rejected:
	}
	c, lost := x.m.completion(&x.response, x.expires)
	if len(lost) > 0 {
		x.m.c.Logger.WarnContext(ctx, "idemhttp: response headers are too long to store", "names", lost)
	}
	if x.verdict == rejected {
		return warifu.Completion{}, warifu.Reject(c)
	}
	return c, nil
}

// run calls the handler. A panic leaves the key, unless it follows a complete response.
func (x *exchange) run(ctx context.Context) {
	returned := false
	defer func() {
		if returned {
			return
		}
		if x.capture.watch.fired.Load() { // a panic is a usual reaction to a failed write
			panicked := recover()
			if err, _ := panicked.(error); !errors.Is(err, http.ErrAbortHandler) {
				panic(panicked)
			}
			return
		}
		// A transaction may be incomplete even if the response is not.
		if x.capture.complete() && ctx.Value(txKey{}) == nil {
			if x.panicked = recover(); x.panicked == http.ErrAbortHandler { //nolint:errorlint // net/http compares it this way
				panic(http.ErrAbortHandler)
			}
			x.m.errorLog.ErrorContext(ctx, "idemhttp: the handler panicked after responding", "stack", string(debug.Stack()))
			return
		}
		if behindEcho(x.w) {
			x.recoverThroughEcho()
		}
	}()
	r := x.request(ctx)
	restrictEncodings(r)
	x.next.ServeHTTP(x.capture, r)
	returned = true
}

// abort breaks the connection, so that the client cannot take a partial response for a
// complete one. The deadline does so even if a recovery middleware swallows the panic.
func (x *exchange) abort() {
	failWrites(x.w)
	panic(http.ErrAbortHandler)
}

// judge: a handler that was told to stop and said nothing has not succeeded, though
// net/http would send 200 for it.
func (x *exchange) judge(ctx context.Context) verdict {
	switch {
	case x.scope.released.Load():
		return released
	case x.scope.failed.Load() != nil, !x.response.written && ctx.Err() != nil, x.awaitsEcho:
		return left
	case x.capture.watch.fired.Load() && ctx.Value(txKey{}) != nil: // half of the work must not commit
		return left
	}
	return x.m.c.judge(x.response.status)
}

// answer sends the handler's response, if it is stored or not to be stored. A
// refusal is stored when it is accepted: a backend that rolled back may return the
// handler's error all the same.
func (x *exchange) answer(accepted bool, err error) {
	var refused *warifu.RejectedError
	settled := x.verdict == stored && err == nil || x.verdict == rejected && accepted && errors.As(err, &refused)
	unsaid := x.verdict == left && (!x.response.written || x.response.status < http.StatusBadRequest)
	switch {
	case settled, !unsaid && (x.verdict == released || x.verdict == left):
		x.capture.send()
	case x.response.streaming:
		x.log(&outcomeUnknown, err)
		x.abort()
	default:
		x.log(&outcomeUnknown, err)
		_, after := refusal(err)
		x.refuse(&outcomeUnknown, nil, after)
	}
}

// replay sends what an earlier try left.
func (x *exchange) replay(s *warifu.Stored) {
	if x.ran && x.response.streaming {
		x.abort() // another's response cannot be put behind this one's head
	}
	p, err := x.m.readStored(s)
	if err != nil {
		x.log(&internal, err)
	}
	if p.status == 0 || err != nil { // done, without a word of how it was answered
		// A webhook sender may disable an endpoint that answers 410.
		if (s.Outcome != warifu.Succeeded || err != nil) && x.m.c.Webhook == nil {
			x.w.Header().Set(x.m.c.ReplayedHeader, "true")
			x.refuse(&responseGone, nil, 0)
			return
		}
		p.status, p.header = http.StatusOK, http.Header{}
		if s.ContentType != "" {
			p.header.Set("Content-Type", s.ContentType)
		}
	}
	h := x.w.Header()
	h.Set(x.m.c.ReplayedHeader, "true")
	if x.m.c.Stripe && p.status >= http.StatusInternalServerError {
		h.Set("Stripe-Should-Retry", "false") // it would be the same again
	}
	x.expires = p.expires
	p.decodeFor(x.r)
	p.write(x.w, func() { x.address(h); setExpires(h, x.expires) })
}

// refuse answers with a problem; why is told to the client.
func (x *exchange) refuse(p *problem, why error, after time.Duration) {
	detail := ""
	if why != nil && p != &internal {
		detail = why.Error()
	}
	d := p.in(x.m.c.ProblemBase, x.m.c.Stripe, detail)
	x.address(x.w.Header())
	p.write(x.w, &d, after)
}

// own adds the middleware's headers to a handler's response.
func (x *exchange) own(h http.Header, status int) {
	h.Del(x.m.c.ReplayedHeader) // on replays only, whoever set it
	x.address(h)
	if v := x.m.c.judge(status); (v == stored || v == rejected) && !x.scope.released.Load() && x.scope.failed.Load() == nil {
		setExpires(h, x.expires)
	}
}

// address adds what every response has: which key it is for, and that scripts of
// other origins may read the headers.
func (x *exchange) address(h http.Header) {
	if name := x.m.c.Key.header; name != "" && len(x.r.Header.Values(name)) == 1 {
		h.Set(name, x.r.Header.Get(name))
	}
	expose(h, x.m.expose)
}

// request is the request with its body from memory, if it is there.
func (x *exchange) request(ctx context.Context) *http.Request {
	r := x.r.WithContext(ctx)
	if x.body == nil {
		return r
	}
	r.Body, r.ContentLength, r.TransferEncoding = io.NopCloser(bytes.NewReader(x.body)), int64(len(x.body)), nil
	return r
}

// log reports what is not the client's doing.
func (x *exchange) log(p *problem, err error) {
	logger := x.m.c.Logger
	if p == &internal {
		logger = x.m.errorLog
	} else if p != &unavailable && p != &outcomeUnknown {
		return
	}
	logger.ErrorContext(x.r.Context(), "idemhttp: request failed", "problem", p.slug, "consumer", x.m.c.Consumer, "error", err)
}
