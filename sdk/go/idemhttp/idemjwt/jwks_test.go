package idemjwt

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"

	"github.com/warifu/warifu/sdk/go/idemhttp"
)

func keySet(keys ...any) string { return string(must(json.Marshal(map[string]any{"keys": keys}))) }

// The verifier fetches the key set again after keysFreshFor, or for an unknown key, but at most once in
// fetchIntervalMin. If the fetch fails, cached keys work until they are keysUsableFor old.
func TestKeySetFollowsRotationAndSurvivesAShortOutage(t *testing.T) {
	t.Parallel()
	var body atomic.Pointer[string]
	var fetches atomic.Int32
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fetches.Add(1)
		_, _ = w.Write([]byte(*body.Load()))
	}))
	defer server.Close()
	now := start
	v := newVerifier(Config{JWKSURL: server.URL, HTTPClient: server.Client(), Clock: func() time.Time { return now }})
	a, b := jose.JSONWebKey{Key: newKey(), KeyID: "a"}, jose.JSONWebKey{Key: newKey(), KeyID: "b"}
	both, onlyB := keySet(a.Public(), b.Public()), keySet(b.Public())
	for _, step := range []struct {
		name, keySetBody string
		after            time.Duration   // advances the clock before the step
		key              jose.JSONWebKey // signs the token
		want             error
		fetches          int32 // in total, although eight requests run at once
	}{
		{"first", keySet(claims{"kty": "future"}, a.Public()), 0, a, nil, 1},
		{"too soon to fetch", both, 0, b, idemhttp.ErrInvalidToken, 1},
		{"cached", both, fetchIntervalMin, a, nil, 1},
		{"new key", both, 0, b, nil, 2},
		{"renewal", onlyB, keysFreshFor, b, nil, 3},
		{"withdrawn key", onlyB, 0, a, idemhttp.ErrInvalidToken, 3},
		{"outage", "{}", keysFreshFor, b, nil, 4},
		{"unknown key in the outage", "{}", 0, a, idemhttp.ErrPrincipalUnavailable, 4},
		{"long outage", "<html>", keysUsableFor, b, idemhttp.ErrPrincipalUnavailable, 5},
		{"recovery", onlyB, fetchIntervalMin, b, nil, 6},
	} {
		body.Store(&step.keySetBody)
		now = now.Add(step.after)
		var requests sync.WaitGroup
		for range 8 {
			requests.Go(func() { wantResult(t, step.name, v, sign(jose.ES256, step.key, nil), step.want) })
		}
		requests.Wait()
		if got := fetches.Load(); got != step.fetches {
			t.Fatalf("%s: %d fetches, want %d", step.name, got, step.fetches)
		}
	}
}

func TestOversizedRedirectedOrUnsuitableKeySetIsNotUsed(t *testing.T) {
	t.Parallel()
	key := newKey()
	good := keySet(jose.JSONWebKey{Key: key.Public()})
	mux := http.NewServeMux()
	mux.Handle("/redirect", http.RedirectHandler("/good", http.StatusFound))
	for path, body := range map[string]string{
		"/good":       good,
		"/large":      strings.Repeat(" ", keySetBytesMax) + good,
		"/encryption": keySet(jose.JSONWebKey{Key: key.Public(), Use: "enc"}),
		"/algorithm":  keySet(jose.JSONWebKey{Key: key.Public(), Algorithm: "ES384"}),
	} {
		mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte(body)) })
	}
	server := httptest.NewServer(mux)
	defer server.Close()
	disconnected, cancel := context.WithCancel(t.Context())
	cancel() // the shared fetch must outlive the client
	for path, want := range map[string]error{
		"/good": nil, "/large": idemhttp.ErrPrincipalUnavailable, "/redirect": idemhttp.ErrPrincipalUnavailable,
		"/encryption": idemhttp.ErrInvalidToken, "/algorithm": idemhttp.ErrInvalidToken,
	} {
		r := bearer(sign(jose.ES256, key, nil)).WithContext(disconnected)
		if _, err := newVerifier(Config{JWKSURL: server.URL + path}).Principal(r); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", path, err, want)
		}
	}
}
