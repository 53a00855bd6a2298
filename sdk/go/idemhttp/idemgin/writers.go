package idemgin

import (
	"bufio"
	"io"
	"net"
	"net/http"

	"github.com/gin-gonic/gin"
)

// captured is the writer that a Gin handler receives. It sends every write to the capture, the
// writer with which package idemhttp records a response. It delays the status until the first
// write, as Gin's own writer does.
type captured struct {
	gin.ResponseWriter // the outer writer, for Pusher and the initial status

	capture http.ResponseWriter
	stopped chan bool // closed when idemhttp interrupts a streaming handler
	status  int       // 0 until set
	size    int       // -1 until the status is committed
}

func (w *captured) Header() http.Header { return w.capture.Header() }
func (w *captured) Size() int           { return w.size }
func (w *captured) Written() bool       { return w.size >= 0 }

// Unwrap lets http.ResponseController reach the capture.
func (w *captured) Unwrap() http.ResponseWriter { return w.capture }

func (w *captured) Status() int {
	if w.status == 0 {
		return w.ResponseWriter.Status()
	}
	return w.status
}

func (w *captured) WriteHeader(status int) {
	if status > 0 && !w.Written() {
		w.status = status
	}
}

func (w *captured) WriteHeaderNow() {
	if !w.Written() {
		w.status, w.size = w.Status(), 0
		w.capture.WriteHeader(w.status)
	}
}

func (w *captured) Write(p []byte) (int, error) {
	w.WriteHeaderNow()
	n, err := w.capture.Write(p)
	w.size += n
	return n, err
}

func (w *captured) WriteString(s string) (int, error) {
	w.WriteHeaderNow()
	n, err := io.WriteString(w.capture, s)
	w.size += n
	return n, err
}

func (w *captured) Flush() {
	w.WriteHeaderNow()
	_ = http.NewResponseController(w.capture).Flush() // a disconnected client must not stop the handler
}

// CloseNotify deliberately ignores a client disconnect. Otherwise Gin's Context.Stream would stop,
// and the partial response would be stored.
func (w *captured) CloseNotify() <-chan bool { return w.stopped }

// Hijack fails, because a hijacked connection has no response to replay.
func (w *captured) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	return nil, nil, http.ErrNotSupported
}

// output is the writer through which idemhttp sends the final response. It lets outer middleware
// that renders gin.Context.Errors replace or extend that response.
type output struct {
	http.ResponseWriter

	discarded http.Header // if not nil, idemhttp's response is dropped, and this map absorbs its headers
	keepOpen  bool        // outer middleware may append a body
}

func (w *output) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *output) Header() http.Header {
	if w.discarded != nil {
		return w.discarded
	}
	return w.ResponseWriter.Header()
}

func (w *output) WriteHeader(status int) {
	if w.keepOpen {
		w.Header().Del("Content-Length")
	}
	if w.discarded != nil {
		status = http.StatusInternalServerError // unless outer middleware sets another
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *output) Write(p []byte) (int, error) {
	if w.discarded != nil {
		return len(p), nil
	}
	return w.ResponseWriter.Write(p)
}
