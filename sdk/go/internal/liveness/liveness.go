// Package liveness moves an HTTP client off connections whose server has gone silent.
//
// Behind a TCP balancer, connections to a frozen server stay open. net/http keeps
// using such an HTTP/2 connection, and tries its idle HTTP/1.1 connections one timeout
// at a time. This package finds the connections through httptrace, so it also works
// with an application's wrapped transport, and leaves those to other hosts alone.
package liveness

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptrace"
	"os"
	"sync/atomic"
	"time"
)

// transport serves one host. Its times are durations since start.
type transport struct {
	next      http.RoundTripper
	threshold time.Duration
	start     time.Time
	responded atomic.Int64 // the latest response
	timedOut  atomic.Int64 // the latest timeout
}

// Watch returns a copy of h that closes unresponsive connections. timeout is the usual request
// timeout. A request that fails within half of that time does not count as a timeout.
func Watch(h *http.Client, timeout time.Duration) *http.Client {
	if h.Timeout > 0 {
		timeout = min(timeout, h.Timeout)
	}
	watched := *h
	watched.Transport = &transport{next: h.Transport, threshold: timeout / 2, start: time.Now()}
	return &watched
}

type waitKey struct{}

// WithWait marks a request that asks the server to delay its response by up to wait.
func WithWait(ctx context.Context, wait time.Duration) context.Context {
	return context.WithValue(ctx, waitKey{}, wait)
}

// RoundTrip implements http.RoundTripper.
func (t *transport) RoundTrip(r *http.Request) (*http.Response, error) {
	var used atomic.Pointer[net.Conn]
	ctx := httptrace.WithClientTrace(r.Context(), &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		used.Store(&info.Conn)
		if t.stale(info) {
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
		threshold = min(threshold, (now-sent)/2) // the application's transport has a shorter limit
	}
	if now-sent-wait >= threshold {
		t.timedOut.Store(int64(now))
		// Keep the connection while other requests get responses, because HTTP/2 shares it.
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
	if timedOut == 0 || !info.WasIdle || t.now()-info.IdleTime >= timedOut {
		return false
	}
	secure, ok := info.Conn.(*tls.Conn)
	return !ok || secure.ConnectionState().NegotiatedProtocol != "h2"
}

func (t *transport) now() time.Duration { return time.Since(t.start) }

// abort skips the TLS closing alert, which can block if the peer does not read.
func abort(conn net.Conn) {
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	// HTTP/3 transports report a placeholder whose Close panics.
	if conn != nil && !isUDP(conn.LocalAddr()) {
		_ = conn.Close() // it may be closed already
	}
}

func isUDP(addr net.Addr) bool {
	_, ok := addr.(*net.UDPAddr)
	return ok
}
