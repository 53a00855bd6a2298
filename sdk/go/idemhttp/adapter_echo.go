package idemhttp

import (
	"context"
	"errors"
	"net/http"
	"reflect"
	"strings"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

// This file supports Wrap behind echo.WrapMiddleware. That adapter hides the handler's
// error, and Echo writes the error response after Wrap has returned. A handler that
// wrote nothing has therefore not necessarily succeeded. The idemecho modules see the
// error, and need this code only after a panic or an error that Echo leaves unanswered.

const (
	// echoGrace is how long after the request's end Echo may still write an error. The
	// context also ends early if the client disconnects.
	echoGrace = 750 * time.Millisecond
	// lateCompleteTimeout bounds storing an empty 200.
	lateCompleteTimeout = 10 * time.Second
	// unwrapMax bounds the search through wrapped writers.
	unwrapMax = 32
)

var errEchoNoResponse = errors.New("idemhttp: an Echo handler wrote no response, and this backend cannot store one later; " +
	"use the idemecho module instead of echo.WrapMiddleware")

// completer is a backend that can complete a grant after Do has returned.
type completer interface {
	Complete(ctx context.Context, g warifu.Grant, done warifu.Completion) error
}

// behindEcho reports whether w is Echo's response, without importing Echo.
func behindEcho(w http.ResponseWriter) bool {
	for range unwrapMax {
		if t := reflect.TypeOf(w); t != nil && t.Kind() == reflect.Pointer && strings.Contains(t.Elem().PkgPath(), "github.com/labstack/echo") {
			return true
		}
		wrapper, ok := w.(interface{ Unwrap() http.ResponseWriter })
		if !ok {
			break
		}
		w = wrapper.Unwrap()
	}
	return false
}

// deferToEcho lets Echo write the response. An error response is not stored, so the lease expires
// and the consumer's policy applies. If Echo writes nothing, the client gets an empty 200. A timer
// stores that response afterwards, because Echo has no hook at that point.
func (x *exchange) deferToEcho() {
	backend, ok := x.m.cfg.Backend.(completer)
	if !ok && !x.state.released.Load() {
		x.m.errorLog.ErrorContext(x.r.Context(), "idemhttp: the outcome is unknown", "error", errEchoNoResponse)
		x.writeProblem(&outcomeUnknown, nil, 0)
		return
	}
	x.capture.passThrough()
	x.addCommonHeaders(x.w.Header())
	if x.state.released.Load() || x.state.failed.Load() != nil || x.state.grant.Unprotected {
		return
	}
	ctx := x.r.Context()
	context.AfterFunc(ctx, func() {
		time.AfterFunc(echoGrace, func() { x.storeEmptyResponse(context.WithoutCancel(ctx), backend) })
	})
}

func (x *exchange) storeEmptyResponse(ctx context.Context, backend completer) {
	if x.capture.wroteLate() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, lateCompleteTimeout)
	defer cancel()
	done, _ := x.m.completion(&x.response, x.expires)
	if err := backend.Complete(ctx, x.state.grant, done); err != nil {
		x.logFailure(&outcomeUnknown, err)
	}
}

// recoverThroughEcho lets Echo's Recover middleware answer a panic. Recover writes nothing
// after a partial response, and the client would take the empty 200 for a success.
func (x *exchange) recoverThroughEcho() {
	if response := x.capture.close(); response.written || response.streaming {
		failWrites(x.w)
		return
	}
	x.capture.passThrough()
}

// passThrough connects a closed capture to the real writer.
func (c *capture) passThrough() {
	c.mu.Lock()
	defer c.mu.Unlock()
	replaceHeader(c.w.Header(), c.mu.header)
	c.mu.header, c.mu.direct = c.w.Header(), true
}

func (c *capture) wroteLate() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.late
}
