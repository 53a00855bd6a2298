package idemhttp_test

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"
	"time"
)

// Clients and stored records depend on these values, so the tests do not take them from the package.

const (
	headerKey      = "Idempotency-Key"
	headerReplayed = "Idempotent-Replayed"
	headerExpires  = "Idempotency-Expires"
	headerEventID  = "Idempotency-Event-Id"
	headerOmitted  = "Idempotent-Body-Omitted"

	// The names of a record's metadata.
	metaStatus = "http-status"
	metaHeader = "http-header"
	metaLength = "http-length"

	problemBase = "https://github.com/warifu/warifu/blob/main/sdk/go/idemhttp/PROBLEMS.md#"
)

// problem is an error response that PROBLEMS.md describes.
type problem struct {
	slug          string
	status        int
	retryAfterMin time.Duration // zero if the response has no Retry-After
}

var (
	keyMissing     = problem{slug: "key-missing", status: http.StatusBadRequest}
	keyInvalid     = problem{slug: "key-invalid", status: http.StatusBadRequest}
	bodyInvalid    = problem{slug: "body-invalid", status: http.StatusBadRequest}
	bodyTooLarge   = problem{slug: "body-too-large", status: http.StatusRequestEntityTooLarge}
	rpcUnsupported = problem{slug: "rpc-unsupported", status: http.StatusUnsupportedMediaType}
	callerUnknown  = problem{slug: "caller-unknown", status: http.StatusForbidden}
	keyReused      = problem{slug: "key-reused", status: http.StatusUnprocessableEntity}
	hostMismatch   = problem{slug: "host-mismatch", status: http.StatusUnprocessableEntity}
	inFlight       = problem{slug: "in-flight", status: http.StatusConflict, retryAfterMin: time.Second}
	inDoubt        = problem{slug: "in-doubt", status: http.StatusConflict, retryAfterMin: time.Minute}
	tooOld         = problem{slug: "too-old", status: http.StatusGone}
	responseGone   = problem{slug: "response-gone", status: http.StatusGone}
	outcomeUnknown = problem{slug: "outcome-unknown", status: http.StatusServiceUnavailable, retryAfterMin: time.Second}
	unavailable    = problem{slug: "unavailable", status: http.StatusServiceUnavailable, retryAfterMin: time.Second}
	internal       = problem{slug: "internal", status: http.StatusInternalServerError}
)

type problemDocument struct {
	Type, Detail, ID string
	Status           int
	EventID          string `json:"event_id"`
	Accepted         *bool
	Error            *struct{ Type, Message string } // in Stripe mode
}

// wantProblem checks that the response is the given RFC 9457 problem, with its standard headers.
func wantProblem(t *testing.T, w *httptest.ResponseRecorder, p *problem) problemDocument {
	t.Helper()
	var d problemDocument
	if err := json.Unmarshal(w.Body.Bytes(), &d); err != nil {
		t.Fatalf("the response with status %d is not a problem document: %v: %s", w.Code, err, w.Body)
	}
	if d.Type != problemBase+p.slug || w.Code != d.Status || w.Code != p.status {
		t.Fatalf("status %d, type %s; want %d, %s", w.Code, d.Type, p.status, p.slug)
	}
	if w.Header().Get("Content-Type") != "application/problem+json" || w.Header().Get("Link") != "<"+d.Type+`>; rel="describedby"` {
		t.Errorf("headers = %v, want the problem's Content-Type and Link", w.Header())
	}
	if got, err := strconv.Atoi(w.Header().Get("Retry-After")); (err == nil) != (p.retryAfterMin > 0) || time.Duration(got)*time.Second < p.retryAfterMin {
		t.Errorf("Retry-After = %q, want at least %s (absent if 0)", w.Header().Get("Retry-After"), p.retryAfterMin)
	}
	return d
}
