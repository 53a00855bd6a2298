// Package liveness moves an HTTP client off connections whose server has gone silent.
//
// Behind a TCP balancer, connections to a frozen server stay open. With HTTP/2, net/http keeps
// using such a connection. With HTTP/1.1, each idle connection to that server makes one more
// request time out. This package finds the connections through httptrace, so it also works with an
// application's wrapped transport, and it leaves connections to other hosts alone.
package liveness

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptrace"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// transport watches the requests to one host. It stores times as offsets from its start field.
type transport struct {
	next      http.RoundTripper
	unpooled  func() *http.Transport // nil if the application has wrapped its transport
	threshold time.Duration
	start     time.Time
	responded atomic.Int64 // time of the latest response
	timedOut  atomic.Int64 // time of the latest timeout
	// shared is the HTTP/2 connection of the latest request.
	shared atomic.Pointer[tls.Conn]
}

// Watch returns a copy of h that closes unresponsive connections. Pass it the client's usual
// request timeout. A failed request counts as timed out only if it took at least half of that time.
// base is h's transport, or nil if that is unknown. [WithNewConnection] has no effect without it.
func Watch(h *http.Client, base *http.Transport, timeout time.Duration) *http.Client {
	if h.Timeout > 0 {
		timeout = min(timeout, h.Timeout)
	}
	t := &transport{next: h.Transport, threshold: timeout / 2, start: time.Now()}
	if base != nil {
		t.unpooled = sync.OnceValue(func() *http.Transport {
			unpooled := base.Clone()
			unpooled.DisableKeepAlives = true
			return unpooled
		})
	}
	watched := *h
	watched.Transport = t
	return &watched
}

// ReportTimeout tells a client from [Watch] that another connection to its host has timed out. The
// retry must not go to an HTTP/2 connection that is just as silent.
func ReportTimeout(h *http.Client) {
	t, ok := h.Transport.(*transport)
	if !ok {
		return
	}
	if conn := t.shared.Load(); conn != nil && t.now()-time.Duration(t.responded.Load()) >= t.threshold {
		abort(conn)
	}
}

type waitKey struct{}

// WithWait marks a request as a long poll, which the server may hold for the given duration. That
// time does not count as silence.
func WithWait(ctx context.Context, wait time.Duration) context.Context {
	return context.WithValue(ctx, waitKey{}, wait)
}

// idleMax is how long an HTTP/1.1 connection may have been idle for an urgent request.
const idleMax = 4 * time.Second

type urgentKey struct{}

// WithUrgency marks a request that has no time to lose on a dead connection. HTTP/1.1 has no pings,
// so the request avoids a connection that has not worked lately.
func WithUrgency(ctx context.Context) context.Context {
	return context.WithValue(ctx, urgentKey{}, true)
}

type newConnectionKey struct{}

// WithNewConnection marks a request that repeats a silent one, and so gets a connection of its own.
// The open connections stay, because the server may only be slow, and handshakes would add to that.
func WithNewConnection(ctx context.Context) context.Context {
	return context.WithValue(ctx, newConnectionKey{}, true)
}

// NeedsNewConnection reports whether ctx comes from [WithNewConnection].
func NeedsNewConnection(ctx context.Context) bool { return ctx.Value(newConnectionKey{}) != nil }

func (t *transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if t.unpooled != nil && NeedsNewConnection(r.Context()) {
		return t.unpooled().RoundTrip(r)
	}
	var used atomic.Pointer[net.Conn]
	ctx := httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		used.Store(&info.Conn)
		if secure, ok := info.Conn.(*tls.Conn); ok && isHTTP2(secure) {
			t.shared.Store(secure)
		} else if t.stale(info) || info.IdleTime >= idleMax && r.Context().Value(urgentKey{}) != nil {
			abort(info.Conn) // nothing is written yet, so net/http takes another connection
		}
	}})
	next := t.next
	if next == nil {
		next = http.DefaultTransport
	}
	sent := t.now()
	response, err := next.RoundTrip(r.WithContext(ctx))
	now := t.now()
	if err == nil {
		t.responded.Store(int64(now))
		return response, nil
	}
	wait, _ := ctx.Value(waitKey{}).(time.Duration)
	threshold := t.threshold
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) > 0 && os.IsTimeout(err) {
		threshold = min(threshold, (now-sent)/2) // the application's transport timed out before ctx did; count that too
	}
	if now-sent-wait >= threshold {
		t.timedOut.Store(int64(now))
		// Close the connection only if no request got a response lately: with HTTP/2, healthy
		// requests may be sharing it.
		if conn := used.Load(); conn != nil && now-time.Duration(t.responded.Load()) >= threshold {
			abort(*conn)
		}
	}
	return nil, err
}

// stale reports whether an HTTP/1.1 connection has been idle since before a timeout. It may lead to
// the same frozen server, and a new connection costs less than another timeout.
func (t *transport) stale(info httptrace.GotConnInfo) bool {
	timedOut := time.Duration(t.timedOut.Load())
	return timedOut != 0 && info.WasIdle && t.now()-info.IdleTime < timedOut
}

func isHTTP2(conn *tls.Conn) bool { return conn.ConnectionState().NegotiatedProtocol == "h2" }

func (t *transport) now() time.Duration { return time.Since(t.start) }

// abort closes a connection without TLS's closing alert, which can block on a frozen peer.
func abort(conn net.Conn) {
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	// HTTP/3 transports report a placeholder UDP connection whose Close panics.
	if conn != nil && !isUDP(conn.LocalAddr()) {
		_ = conn.Close() // it may be closed already
	}
}

func isUDP(addr net.Addr) bool {
	_, ok := addr.(*net.UDPAddr)
	return ok
}
