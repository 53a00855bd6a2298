package proxy

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"
)

var errUpstreamTimeout = errors.New("the service exceeded --upstream-timeout")

// roundTripWithin sends r to the upstream service and limits the total time spent waiting for it.
// Time between reads of the response body does not count. Otherwise a slow client could cause a
// timeout, which would leave the request's outcome unknown.
func roundTripWithin(timeout time.Duration, transport http.RoundTripper, r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(r.Context()) // ends with the request
	start, timer := time.Now(), time.AfterFunc(timeout, func() { cancel(errUpstreamTimeout) })
	defer timer.Stop()
	response, err := transport.RoundTrip(r.WithContext(ctx))
	if err == nil {
		response.Body = &timedBody{ReadCloser: response.Body, timer: timer, left: timeout - time.Since(start)}
	}
	return response, err
}

// timedBody runs its timer only during Read.
type timedBody struct {
	io.ReadCloser
	timer *time.Timer
	left  time.Duration
}

func (b *timedBody) Read(p []byte) (int, error) {
	if b.left <= 0 {
		return 0, errUpstreamTimeout
	}
	start := time.Now()
	b.timer.Reset(b.left)
	n, err := b.ReadCloser.Read(p)
	b.timer.Stop()
	b.left -= time.Since(start)
	return n, err
}

// timedWriter limits the time of each write, so that a client that never reads its response does
// not count against the proxy's concurrency limit forever.
type timedWriter struct {
	http.ResponseWriter
	timeout time.Duration
}

func (w timedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w timedWriter) Write(p []byte) (int, error) {
	defer time.AfterFunc(w.timeout, func() { _ = http.NewResponseController(w).SetWriteDeadline(time.Unix(1, 0)) }).Stop()
	return w.ResponseWriter.Write(p)
}
