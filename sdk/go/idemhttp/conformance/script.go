package main

import (
	"cmp"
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
	var instr instructions
	text := cmp.Or(header.Get("X-Script"), "{}")
	d := json.NewDecoder(strings.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(&instr); err != nil {
		return instr, err
	}
	instr.Status = cmp.Or(instr.Status, http.StatusOK)
	return instr, nil
}

// serve writes the scripted response and returns 0, or returns an HTTP status for the caller to
// raise as an error.
func (s *script) serve(w http.ResponseWriter, r *http.Request) int {
	instr, err := parseInstructions(r.Header)
	body, readErr := io.ReadAll(r.Body)
	if err = errors.Join(err, readErr); err != nil {
		http.Error(w, err.Error(), http.StatusNotImplemented)
		return 0
	}
	run := s.count(r.Header.Get("X-Account") + " " + r.URL.Path)
	if !instr.Flush {
		s.awaitGate(instr.Gate)
	}
	if instr.Release {
		idemhttp.Release(r.Context())
	}
	if instr.Fail {
		idemhttp.Fail(r.Context(), errors.New("told to"))
	}
	if instr.Error != 0 {
		return instr.Error
	}
	parts := instr.Parts
	if instr.Body != "" {
		parts = append(parts, strings.Repeat(instr.Body, max(instr.Repeat, 1)))
	}
	s.write(w, &instr, parts, strings.NewReplacer("{run}", strconv.Itoa(run), "{body}", string(body), "{encodings}", r.Header.Get("Accept-Encoding")))
	if instr.Throw == "after" {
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

func (s *script) write(w http.ResponseWriter, instr *instructions, parts []string, fill *strings.Replacer) {
	length := 0
	for i := range parts {
		parts[i] = fill.Replace(parts[i])
		if instr.Gzip {
			parts[i] = compress(parts[i])
			w.Header().Set("Content-Encoding", "gzip")
		}
		length += len(parts[i])
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	for name, values := range instr.Headers {
		w.Header()[http.CanonicalHeaderKey(name)] = values
	}
	if instr.Declare {
		w.Header().Set("Content-Length", strconv.Itoa(length))
	}
	w.WriteHeader(instr.Status)
	for i, p := range parts {
		_, _ = io.WriteString(w, p)
		if i == 0 && instr.Flush {
			_ = http.NewResponseController(w).Flush()
			s.awaitGate(instr.Gate)
		}
	}
}

// deliver is the scripted handler for webhook deliveries.
func (s *script) deliver(_ context.Context, d idemhttp.Delivery) error {
	instr, err := parseInstructions(d.Header)
	if err != nil {
		return err
	}
	s.awaitGate(instr.Gate)
	switch instr.Throw {
	case "":
		return nil
	case "reject":
		return warifu.Reject(warifu.Completion{})
	case "retryable":
		return warifu.Retryable(errors.New("told to"))
	}
	return errors.New("told to")
}

func (s *script) count(name string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.runs[name]++
	return s.runs[name]
}

type gate struct{ entered, opened chan struct{} }

func (s *script) gate(name string) *gate {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.gates[name] == nil {
		s.gates[name] = &gate{make(chan struct{}), make(chan struct{})}
	}
	return s.gates[name]
}

// awaitGate blocks until the gate opens. Only one handler may use each gate.
func (s *script) awaitGate(name string) {
	if name == "" {
		return
	}
	g := s.gate(name)
	close(g.entered)
	<-g.opened
}

// entered responds once a handler is waiting at the gate.
func (s *script) entered(_ http.ResponseWriter, r *http.Request) {
	<-s.gate(r.URL.Query().Get("gate")).entered
}

func (s *script) open(_ http.ResponseWriter, r *http.Request) {
	close(s.gate(r.URL.Query().Get("gate")).opened)
}
