package main

import (
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
)

// script is the handler behind the idempotency middleware in its conformance tests. Each request's
// X-Script header tells it what to do.
type script struct {
	mu    sync.Mutex
	runs  map[string]int
	gates map[string]*gate
}

// instructions is the JSON in an X-Script header. In the response body, "{run}" becomes the number
// of handler runs for this account and path, "{body}" the request body, and "{encodings}" the
// request's Accept-Encoding.
type instructions struct {
	Status  int                 `json:"status"`
	Headers map[string][]string `json:"headers"`
	// Body is sent in one write, and Parts in one write each. Flush flushes after the first write.
	Body  string   `json:"body"`
	Parts []string `json:"parts"`
	Flush bool     `json:"flush"`
	// Repeat is the number of copies of Body.
	Repeat int `json:"repeat"`
	// Declare sets Content-Length.
	Declare bool `json:"declare"`
	// Gate names a barrier at which the handler waits until the test opens it. It waits before
	// responding, or after the flush if Flush is set.
	Gate    string `json:"gate"`
	Release bool   `json:"release"`
	Fail    bool   `json:"fail"`
	// Throw selects the error that a webhook handler returns. For an HTTP handler, "after" panics
	// after the response.
	Throw string `json:"throw"`
	// Error is a status to raise as an error, in place of a response.
	Error int  `json:"error"`
	Gzip  bool `json:"gzip"`
}

const panicAfterResponse = "after the response"

func parseInstructions(header http.Header) (instructions, error) {
	var o instructions
	text := header.Get("X-Script")
	if text == "" {
		text = "{}"
	}
	d := json.NewDecoder(strings.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&o); err != nil {
		return o, err
	}
	if o.Status == 0 {
		o.Status = http.StatusOK
	}
	return o, nil
}

// serve writes the scripted response and returns 0, or returns an HTTP status for the caller to
// raise as an error.
func (h *script) serve(w http.ResponseWriter, r *http.Request) int {
	o, err := parseInstructions(r.Header)
	body, readErr := io.ReadAll(r.Body)
	if err = errors.Join(err, readErr); err != nil {
		http.Error(w, err.Error(), http.StatusNotImplemented)
		return 0
	}
	run := h.count(r.Header.Get("X-Account") + " " + r.URL.Path)
	if !o.Flush {
		h.awaitGate(o.Gate)
	}
	if o.Release {
		idemhttp.Release(r.Context())
	}
	if o.Fail {
		idemhttp.Fail(r.Context(), errors.New("told to"))
	}
	if o.Error != 0 {
		return o.Error
	}
	parts := o.Parts
	if o.Body != "" {
		parts = append(parts, strings.Repeat(o.Body, max(o.Repeat, 1)))
	}
	h.write(w, &o, parts, strings.NewReplacer("{run}", strconv.Itoa(run), "{body}", string(body), "{encodings}", r.Header.Get("Accept-Encoding")))
	if o.Throw == "after" {
		panic(panicAfterResponse)
	}
	return 0
}

func compress(text string) string {
	var b strings.Builder
	w := gzip.NewWriter(&b)
	_, _ = io.WriteString(w, text) // a strings.Builder does not fail
	_ = w.Close()
	return b.String()
}

func (h *script) write(w http.ResponseWriter, o *instructions, parts []string, fill *strings.Replacer) {
	length := 0
	for i := range parts {
		parts[i] = fill.Replace(parts[i])
		if o.Gzip {
			parts[i] = compress(parts[i])
			w.Header().Set("Content-Encoding", "gzip")
		}
		length += len(parts[i])
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	for name, values := range o.Headers {
		w.Header()[http.CanonicalHeaderKey(name)] = values
	}
	if o.Declare {
		w.Header().Set("Content-Length", strconv.Itoa(length))
	}
	w.WriteHeader(o.Status)
	for i, p := range parts {
		_, _ = io.WriteString(w, p)
		if i == 0 && o.Flush {
			_ = http.NewResponseController(w).Flush()
			h.awaitGate(o.Gate)
		}
	}
}

// deliver is the scripted handler for webhook deliveries.
func (h *script) deliver(_ context.Context, d idemhttp.Delivery) error {
	o, err := parseInstructions(d.Header)
	if err != nil {
		return err
	}
	h.awaitGate(o.Gate)
	switch o.Throw {
	case "":
		return nil
	case "reject":
		return warifu.Reject(warifu.Completion{})
	case "retryable":
		return warifu.Retryable(errors.New("told to"))
	}
	return errors.New("told to")
}

func (h *script) count(name string) int {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.runs[name]++
	return h.runs[name]
}

type gate struct{ entered, opened chan struct{} }

func (h *script) gate(name string) *gate {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.gates[name] == nil {
		h.gates[name] = &gate{make(chan struct{}), make(chan struct{})}
	}
	return h.gates[name]
}

// awaitGate blocks until the gate opens. Only one handler may use each gate.
func (h *script) awaitGate(name string) {
	if name == "" {
		return
	}
	g := h.gate(name)
	close(g.entered)
	<-g.opened
}

// entered responds once a handler is waiting at the gate.
func (h *script) entered(_ http.ResponseWriter, r *http.Request) {
	<-h.gate(r.URL.Query().Get("gate")).entered
}

func (h *script) open(_ http.ResponseWriter, r *http.Request) {
	close(h.gate(r.URL.Query().Get("gate")).opened)
}
