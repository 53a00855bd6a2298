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

	"github.com/warifu/warifu/sdk/go/shared/cors"
)

// capture is the ResponseWriter that the handler receives. It buffers the response until Warifu has
// stored it. If the body exceeds bodyBytesMax or the handler flushes, capture streams the response
// instead and withholds only its end (see forward).
//
// It implements neither Unwrap nor Hijack, because a response written directly to the connection
// could not be replayed.
//
// The lock is needed because a handler behind http.TimeoutHandler or similar middleware can keep
// writing from another goroutine.
type capture struct {
	w            http.ResponseWriter
	out          *sender                         // performs the calls to w that a slow client could block
	outerHeader  http.Header                     // w's headers before the handler started
	addHeaders   func(h http.Header, status int) // adds the middleware's headers
	bodyBytesMax int
	gin          ginWriter // the same as w under the Gin framework, otherwise nil
	watch        *watchdog

	mu struct {
		sync.Mutex
		header    http.Header
		status    int    // 0: nothing was written
		body      []byte // nil once it is too large
		size      int64
		tooLarge  bool
		sum       hash.Hash // SHA-256 of the whole body
		streaming bool
		declared  int64 // Content-Length that was sent, or -1
		lastByte  []byte
		closed    bool
		direct    bool // the capture is closed, and writes go straight to w
		late      bool // a write arrived after direct was set
	}
}

func newCapture(out *sender, watch *watchdog, before http.Header, limit int, addHeaders func(http.Header, int)) *capture {
	c := &capture{w: out.w, out: out, watch: watch, outerHeader: before, bodyBytesMax: limit, addHeaders: addHeaders}
	c.gin, _ = out.w.(ginWriter)
	c.mu.header, c.mu.sum, c.mu.declared = before.Clone(), sha256.New(), -1
	return c
}

// Header returns the handler's private copy of the headers.
func (c *capture) Header() http.Header { return c.mu.header }

// WriteHeader records the first final status. A 1xx status is sent at once and not stored.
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
	case status == http.StatusSwitchingProtocols: // ignored, because the handler cannot hijack the connection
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

// Write buffers or streams p. It keeps succeeding after the client disconnects, so that the
// response can be stored for the client's retry. It fails once the watchdog has interrupted the
// handler for running too long without a client.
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

// startStreaming sends the headers and the buffered body.
func (c *capture) startStreaming() {
	c.sniffContentType()
	c.mu.declared = declaredLength(c.mu.header)
	if c.mu.declared < c.mu.size { // missing or already exceeded; let net/http frame the body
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

// forward sends part of the body. It withholds the last byte of a declared Content-Length, so that
// the client cannot have a complete response before it is stored. Without a declared length,
// net/http ends the body only when the middleware returns.
func (c *capture) forward(p []byte) {
	if c.mu.declared >= 0 && c.mu.size == c.mu.declared && len(p) > 0 {
		c.mu.lastByte = []byte{p[len(p)-1]}
		p = p[:len(p)-1]
	}
	c.out.write(p)
}

// sniffContentType sets a missing Content-Type. net/http would detect it from the first chunk,
// which can differ between the original response and a replay.
func (c *capture) sniffContentType() {
	h := c.mu.header
	if _, set := h["Content-Type"]; !set && len(c.mu.body) > 0 && h.Get("Content-Encoding") == "" {
		h.Set("Content-Type", http.DetectContentType(c.mu.body))
	}
}

// FlushError starts streaming and flushes. http.ResponseController calls it.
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
		return err
	}
	return nil // a lost client must not stop the handler
}

func (c *capture) Flush() { _ = c.FlushError() }

func (c *capture) SetReadDeadline(t time.Time) error {
	return http.NewResponseController(c.w).SetReadDeadline(t)
}

func (c *capture) SetWriteDeadline(t time.Time) error {
	return http.NewResponseController(c.w).SetWriteDeadline(t)
}

// EnableFullDuplex forwards to the underlying writer. The request body has already been read.
func (c *capture) EnableFullDuplex() error {
	return http.NewResponseController(c.w).EnableFullDuplex()
}

type capturedResponse struct {
	status    int // 200 when the handler wrote nothing
	written   bool
	header    http.Header // only the headers that the handler added or changed
	body      []byte
	tooLarge  bool
	size      int64
	sum       []byte
	streaming bool
}

// close ends the capture and returns the response. Later writes fail and later header changes are
// ignored, so a leftover goroutine cannot make the sent response differ from the stored one.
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
	if c.watch.fired.Load() { // the handler was interrupted; omit its partial body, like an oversized one
		r.tooLarge, r.body = true, nil
	}
	if !r.written {
		r.status = http.StatusOK
	}
	r.header = changedHeaders(c.outerHeader, c.mu.header)
	return r
}

// awaitWrites reports whether the client was dropped for reading too slowly. If so, it first waits
// for the write that was blocked on that client to return.
func (c *capture) awaitWrites() (dropped bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.out.close()
	return c.out.dropped
}

// isStreaming reports whether it is too late to change the headers that the client gets.
func (c *capture) isStreaming() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.streaming || c.out.dropped
}

// isComplete reports whether the handler has evidently written its whole response.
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

// send sends the buffered response, or the withheld end of a streamed one.
func (c *capture) send() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.streaming {
		if len(c.mu.lastByte) > 0 {
			_, _ = c.w.Write(c.mu.lastByte)
		}
		replaceHeader(c.w.Header(), c.mu.header) // headers set after the body are sent as trailers
		return
	}
	status := cmp.Or(c.mu.status, http.StatusOK)
	replaceHeader(c.w.Header(), c.mu.header)
	c.addHeaders(c.w.Header(), status)
	if !bodyAllowed(status) || !hasTrailers(c.mu.header) {
		writeResponse(c.w, status, c.mu.body)
		return
	}
	// Trailers require a body without Content-Length.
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

func writeResponse(w http.ResponseWriter, status int, body []byte) {
	if !bodyAllowed(status) {
		w.Header().Del("Content-Length")
		w.WriteHeader(status)
		return
	}
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(status)
	_, _ = w.Write(body) // a disconnected client will retry
}

func replaceHeader(to, from http.Header) {
	clear(to)
	maps.Copy(to, from.Clone())
}

// changedHeaders returns the headers that the handler added or changed. The others come from outer
// middleware, which sets them again on a replay.
func changedHeaders(before, current http.Header) http.Header {
	h := http.Header{}
	for name, values := range current {
		if !strings.HasPrefix(name, http.TrailerPrefix) && !slices.Equal(before[name], values) {
			h[name] = values
		}
	}
	// Outer middleware chose its exposed names for this request's origin, which a retry may not share.
	exposed := unlisted(before, cors.ExposeHeaders, listItems(h[cors.ExposeHeaders]))
	h.Del(cors.ExposeHeaders)
	addToList(h, cors.ExposeHeaders, exposed)
	if h.Get(cors.AllowCredentials) != "" { // record which origin may use credentials
		h[cors.AllowOrigin] = current[cors.AllowOrigin]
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
