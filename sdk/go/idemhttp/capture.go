package idemhttp

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// capture is the ResponseWriter of a handler under a key. It holds the response
// back until it is stored. When it grows over its limit, or the handler flushes,
// it sends what there is and passes on what follows, except the end: see last.
//
// It has no Unwrap and no Hijack: who takes the connection away takes the response
// away, and there would be nothing to replay.
//
// As any ResponseWriter it is used by one goroutine at a time; the lock is for
// handlers behind http.TimeoutHandler and their like, which write on.
type capture struct {
	w            http.ResponseWriter
	out          *sender                         // for every call of w that can block the handler
	outerHeader  http.Header                     // of w, when the handler began
	addHeaders   func(h http.Header, status int) // adds the middleware's headers
	bodyBytesMax int
	gin          ginWriter // w, if it is Gin's
	watch        *watchdog

	mu struct {
		sync.Mutex
		header    http.Header
		status    int    // 0: nothing was written
		body      []byte // nil once it is too large
		size      int64
		tooLarge  bool
		sum       hash.Hash // of all of the body
		streaming bool
		declared  int64 // Content-Length that was sent, or -1
		lastByte  []byte
		closed    bool
		direct    bool // after close: writes go straight to w; see passThrough
		late      bool // such a write has happened
	}
}

func newCapture(out *sender, watch *watchdog, before http.Header, limit int, addHeaders func(http.Header, int)) *capture {
	c := &capture{w: out.w, out: out, watch: watch, outerHeader: before, bodyBytesMax: limit, addHeaders: addHeaders}
	c.gin, _ = out.w.(ginWriter)
	c.mu.header, c.mu.sum, c.mu.declared = before.Clone(), sha256.New(), -1
	return c
}

// Header is the handler's own, until it is sent.
func (c *capture) Header() http.Header { return c.mu.header }

// WriteHeader takes the first status; informational ones are passed on, and are
// no response.
func (c *capture) WriteHeader(status int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.mu.direct:
		c.mu.late = true
		c.w.WriteHeader(status)
	case c.gin != nil:
		c.setGinStatus(status)
	case status < 100 || status > 999:
		panic(fmt.Sprintf("idemhttp: invalid status %d", status)) // as net/http does
	case c.mu.status != 0 || c.mu.closed:
	case status == http.StatusSwitchingProtocols: // there is no connection to switch
	case status < http.StatusOK:
		header := c.mu.header.Clone()
		c.out.do(func() {
			replaceHeader(c.w.Header(), header)
			c.w.WriteHeader(status)
			replaceHeader(c.w.Header(), c.outerHeader)
		})
	default:
		c.mu.status = status
	}
}

// Write takes a part of the body. A client that is gone stops nothing until the
// watchdog fires, because its response is stored for when it comes back.
func (c *capture) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.direct {
		c.mu.late = true
		return c.w.Write(p)
	}
	if c.mu.closed {
		return 0, http.ErrHandlerTimeout
	}
	if c.watch.fired.Load() {
		return 0, errInterrupted
	}
	c.streamIfGinCommitted()
	if c.mu.status == 0 {
		c.mu.status = http.StatusOK
	}
	if !bodyAllowed(c.mu.status) {
		return 0, http.ErrBodyNotAllowed
	}
	if c.mu.streaming && c.mu.declared >= 0 && c.mu.size+int64(len(p)) > c.mu.declared {
		return 0, http.ErrContentLength
	}
	c.mu.size += int64(len(p))
	c.mu.sum.Write(p)
	switch {
	case c.mu.tooLarge:
	case c.mu.size <= int64(c.bodyBytesMax):
		c.mu.body = append(c.mu.body, p...)
	case c.mu.streaming:
		c.mu.tooLarge, c.mu.body = true, nil
	default:
		c.mu.body = append(c.mu.body, p...)
		c.startStreaming()
		c.mu.tooLarge, c.mu.body = true, nil
		return len(p), nil
	}
	if c.mu.streaming {
		c.forward(p)
	}
	return len(p), nil
}

// startStreaming sends the header and what was held back of the body.
func (c *capture) startStreaming() {
	c.sniffContentType()
	c.mu.declared = declaredLength(c.mu.header)
	if c.mu.declared < c.mu.size { // a lie already; net/http counts by itself
		c.mu.declared = -1
		c.mu.header.Del("Content-Length")
	}
	c.mu.streaming = true
	c.watch.start(c.out.onDrop)
	if c.out.dropped {
		return
	}
	replaceHeader(c.w.Header(), c.mu.header)
	c.addHeaders(c.w.Header(), c.mu.status)
	c.w.WriteHeader(c.mu.status)
	c.forward(c.mu.body)
}

// forward sends a part of the body, but keeps the last byte of a declared length:
// with it the client would have the whole response before it is stored. Without a
// declared length the end is the server's to send, when the handler returns.
func (c *capture) forward(p []byte) {
	if c.mu.declared >= 0 && c.mu.size == c.mu.declared && len(p) > 0 {
		c.mu.lastByte = []byte{p[len(p)-1]}
		p = p[:len(p)-1]
	}
	c.out.write(p)
}

// sniffContentType settles the content type before the body is cut up in any way, so that
// the replay has the same.
func (c *capture) sniffContentType() {
	h := c.mu.header
	if _, set := h["Content-Type"]; !set && len(c.mu.body) > 0 && h.Get("Content-Encoding") == "" {
		h.Set("Content-Type", http.DetectContentType(c.mu.body))
	}
}

// FlushError sends what there is; http.ResponseController calls it.
func (c *capture) FlushError() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.closed {
		return http.ErrHandlerTimeout
	}
	if c.mu.status == 0 {
		c.mu.status = http.StatusOK
	}
	if !c.mu.streaming {
		c.startStreaming()
	}
	if c.watch.fired.Load() {
		return errInterrupted
	}
	var err error
	if c.out.do(func() { err = http.NewResponseController(c.w).Flush() }) && errors.Is(err, http.ErrNotSupported) {
		return err //nolint:wrapcheck // as if it were the server's own
	}
	return nil // a lost client must not stop the handler
}

// Flush is FlushError for those who ask for an http.Flusher.
func (c *capture) Flush() { _ = c.FlushError() }

// SetReadDeadline is the server's own.
func (c *capture) SetReadDeadline(t time.Time) error {
	return http.NewResponseController(c.w).SetReadDeadline(t) //nolint:wrapcheck // as above
}

// SetWriteDeadline is the server's own.
func (c *capture) SetWriteDeadline(t time.Time) error {
	return http.NewResponseController(c.w).SetWriteDeadline(t) //nolint:wrapcheck // as above
}

// EnableFullDuplex is the server's own; the body has been read already.
func (c *capture) EnableFullDuplex() error {
	return http.NewResponseController(c.w).EnableFullDuplex() //nolint:wrapcheck // as above
}

// capturedResponse is what the handler made, whole.
type capturedResponse struct {
	status    int // 200 when the handler wrote nothing
	written   bool
	header    http.Header // what the handler changed
	body      []byte
	tooLarge  bool
	size      int64
	sum       []byte
	streaming bool
}

// close ends the capture: what a goroutine left behind writes later is refused, and
// what it does to the header is not seen, so that what is sent is what is stored.
func (c *capture) close() capturedResponse {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.closed = true
	c.mu.header = c.mu.header.Clone()
	c.closeGin()
	c.sniffContentType()
	r := capturedResponse{
		status: c.mu.status, written: c.mu.status != 0, body: c.mu.body, tooLarge: c.mu.tooLarge,
		size: c.mu.size, sum: c.mu.sum.Sum(nil), streaming: c.mu.streaming || c.out.dropped,
	}
	if c.watch.fired.Load() { // a partial body must not be replayed as if it were whole
		r.tooLarge, r.body = true, nil
	}
	if !r.written {
		r.status = http.StatusOK
	}
	r.header = changedHeaders(c.outerHeader, c.mu.header)
	return r
}

// awaitWrites waits until nothing writes to a dropped client, and reports whether it was dropped.
func (c *capture) awaitWrites() (dropped bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.out.close()
	return c.out.dropped
}

// isComplete reports whether the response so far is evidently all of it.
func (c *capture) isComplete() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch declared := declaredLength(c.mu.header); {
	case c.mu.status == 0:
		return false
	case !bodyAllowed(c.mu.status):
		return true
	case declared >= 0:
		return c.mu.size == declared
	}
	return !c.mu.streaming && isJSON(c.mu.header.Get("Content-Type"), c.mu.body)
}

// isJSON reports whether body is one JSON document, and not the first of a stream.
func isJSON(contentType string, body []byte) bool {
	return !strings.Contains(contentType, "ndjson") && !strings.Contains(contentType, "jsonl") && json.Valid(body)
}

// send sends the response, or what is left of it.
func (c *capture) send() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.streaming {
		if len(c.mu.lastByte) > 0 {
			_, _ = c.w.Write(c.mu.lastByte)
		}
		replaceHeader(c.w.Header(), c.mu.header) // trailers
		return
	}
	status := cmp.Or(c.mu.status, http.StatusOK)
	replaceHeader(c.w.Header(), c.mu.header)
	c.addHeaders(c.w.Header(), status)
	if !bodyAllowed(status) || !hasTrailers(c.mu.header) {
		writeResponse(c.w, status, c.mu.body)
		return
	}
	// Trailers come behind a body without a declared length.
	for _, name := range append(headerNamesIn(c.mu.header, "Trailer"), "Content-Length") {
		c.w.Header().Del(name)
	}
	c.w.WriteHeader(status)
	_, _ = c.w.Write(c.mu.body)
	replaceHeader(c.w.Header(), c.mu.header)
}

func hasTrailers(h http.Header) bool {
	for name := range h {
		if name == "Trailer" || strings.HasPrefix(name, http.TrailerPrefix) {
			return true
		}
	}
	return false
}

// writeResponse writes a response that is all there.
func writeResponse(w http.ResponseWriter, status int, body []byte) {
	if !bodyAllowed(status) {
		w.Header().Del("Content-Length")
		w.WriteHeader(status)
		return
	}
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(status)
	_, _ = w.Write(body) // a client that is gone comes back for it
}

// replaceHeader makes to the same as from.
func replaceHeader(to, from http.Header) {
	clear(to)
	maps.Copy(to, from.Clone())
}

// changedHeaders returns what is in now and was not so before. Headers that others set
// around the handler are not its own, and are made anew for every response.
func changedHeaders(before, now http.Header) http.Header {
	h := http.Header{}
	for name, values := range now {
		if !strings.HasPrefix(name, http.TrailerPrefix) && !slices.Equal(before[name], values) {
			h[name] = values
		}
	}
	return h
}

func declaredLength(h http.Header) int64 {
	n, err := strconv.ParseInt(h.Get("Content-Length"), 10, 64)
	if err != nil || n < 0 {
		return -1
	}
	return n
}

func bodyAllowed(status int) bool {
	return status >= http.StatusOK && status != http.StatusNoContent && status != http.StatusNotModified
}
