package idemhttp_test

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"testing/iotest"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// sdk/vectors/http.json covers forms, presets and statuses over HTTP. These tests cover
// what only Go code can set up.

func TestInvalidWebhookConfigsAreRejected(t *testing.T) {
	t.Parallel()
	backend, valid := completionLosingBackend(nil), idemhttp.GitHubWebhook("secret")
	handle := func(context.Context, idemhttp.Delivery) error { return nil }
	// Each webhook has a missing, empty or malformed secret.
	for i, webhook := range []*idemhttp.Webhook{{}, idemhttp.StripeWebhook(), idemhttp.GitHubWebhook(""), idemhttp.ShopifyWebhook("a", ""), idemhttp.StandardWebhook("whsec_"), idemhttp.StandardWebhook("whpk_abc")} {
		_, middlewareErr := idemhttp.New(idemhttp.Config{Backend: backend, Consumer: consumer, Webhook: webhook})
		_, receiverErr := idemhttp.NewReceiver(idemhttp.ReceiverConfig{Backend: backend, Consumer: consumer, Webhook: webhook, Handle: handle})
		if middlewareErr == nil || receiverErr == nil {
			t.Errorf("webhook %d: New = %v and NewReceiver = %v, want both to fail", i, middlewareErr, receiverErr)
		}
	}
	for i, c := range []idemhttp.Config{{Principal: principalFromAccountHeader}, {Optional: true}, {Key: idemhttp.Header("X-Id")}} {
		c.Backend, c.Consumer, c.Webhook = backend, consumer, valid
		if _, err := idemhttp.New(c); err == nil {
			t.Errorf("config %d: New accepted an option that conflicts with Webhook", i)
		}
	}
	if _, err := idemhttp.NewReceiver(idemhttp.ReceiverConfig{Backend: backend, Consumer: consumer, Webhook: valid, Handle: handle, ID: idemhttp.Header("X-Id")}); err == nil {
		t.Error("NewReceiver accepted an ID together with Webhook")
	}
}

// An operator resolved the event as rejected, without a stored response. The status must not be
// 410, because a Standard Webhooks sender then disables the endpoint.
func TestResolvedWebhookIsAcknowledged(t *testing.T) {
	t.Parallel()
	backend := backendFunc(func(context.Context, warifu.Event, warifu.Handler) (warifu.Result, error) {
		return warifu.Result{Replayed: true, Accepted: true, Stored: warifu.Stored{Outcome: warifu.Rejected}}, warifu.ErrRejected
	})
	m := newMiddleware(t, backend, func(c *idemhttp.Config) { c.Principal, c.Webhook = nil, idemhttp.GitHubWebhook("secret") })
	const signature = "sha256=117eca332f7e13ccb8e4574e4f33daa212a9231353670c2b8b4797df0bb77afa" // of "x", by openssl dgst -sha256 -hmac secret
	wantStatus(t, post(m.Wrap(createdHandler()), "/hooks", "x", withHeader("X-GitHub-Delivery", "1"), withHeader("X-Hub-Signature-256", signature)), http.StatusOK)
}

func TestConsumedBodyIsLoggedByDefault(t *testing.T) { // not parallel: it replaces the default logger
	var log bytes.Buffer
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	m := newMiddleware(t, completionLosingBackend(nil), nil)
	wantProblem(t, post(m.Wrap(createdHandler()), "/orders", "x", func(r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) }), &internal)
	const advice = "idemhttp: an earlier middleware consumed the request body; mount idemhttp before it, or have it restore r.Body"
	if !strings.Contains(log.String(), advice) {
		t.Errorf("log = %q, want %q", log.String(), advice)
	}
}

func TestClosedBodyIsASetUpError(t *testing.T) {
	t.Parallel()
	m := newMiddleware(t, completionLosingBackend(nil), func(c *idemhttp.Config) { c.Logger = slog.New(slog.DiscardHandler) })
	closed := func(r *http.Request) { r.Body = io.NopCloser(iotest.ErrReader(http.ErrBodyReadAfterClose)) }
	wantProblem(t, post(m.Wrap(createdHandler()), "/orders", "x", closed), &internal)
}

// If the inner mount of outer claimed the key again, it would find it in flight and respond 409.
func TestKeyIsClaimedOnceAroundAnotherConsumer(t *testing.T) {
	t.Parallel()
	outer, srv := newMiddlewareAndServer(t, nil)
	between := newMiddleware(t, srv.Client(), func(c *idemhttp.Config) { c.Consumer = "other" })
	wantStatus(t, post(outer.Wrap(between.Wrap(outer.Wrap(createdHandler()))), "/orders", "x"), http.StatusCreated)
}

func TestMiddlewareMountedTwiceAroundABodyReaderRunsOnce(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	h := createdHandler()
	app := m.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		m.Wrap(h).ServeHTTP(w, r)
	}))
	for range 2 {
		wantStatus(t, post(app, "/orders", "x"), http.StatusCreated)
	}
	wantRuns(t, h, 1)
}

// A response is provably complete if it reaches its Content-Length, is valid JSON, or has status
// 204. Otherwise the key stays in flight, and the retry gets 409.
func TestPanicAfterAProvablyCompleteResponseStillStoresIt(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.Logger = slog.New(slog.DiscardHandler) }, warifutest.Policy{})
	for i, c := range []struct {
		header, value, body string
		status, retry       int // the handler's status, and the one that the retry gets
	}{
		{"Content-Length", "4", "done", http.StatusCreated, http.StatusCreated},
		{"Content-Length", "5", "half", http.StatusCreated, http.StatusConflict},
		{"Content-Type", "application/json", "[1]", http.StatusCreated, http.StatusCreated},
		{"Content-Type", "application/json", "[1", http.StatusCreated, http.StatusConflict},
		{"Content-Type", "application/x-ndjson", "[1]\n", http.StatusCreated, http.StatusConflict},
		{"Content-Type", "text/plain", "", http.StatusCreated, http.StatusConflict},
		{"Content-Type", "text/plain", "", http.StatusNoContent, http.StatusNoContent},
	} {
		h := &countingHandler{handle: func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(c.header, c.value)
			w.WriteHeader(c.status)
			_, _ = io.WriteString(w, c.body)
			panic("boom")
		}}
		path := "/orders/" + strconv.Itoa(i)
		if got := recoverFrom(func() { post(m.Wrap(h), path, "x") }); got != "boom" {
			t.Errorf("case %d: panicked with %v, want boom", i, got)
		}
		wantStatus(t, post(m.Wrap(h), path, "x"), c.retry)
		wantRuns(t, h, 1)
	}
}

func TestPanicAfterRespondingRollsBack(t *testing.T) {
	t.Parallel()
	committed := false
	m := newMiddleware(t, &idemhttp.Transactional[int]{Apply: func(ctx context.Context, _ warifu.Event, run func(context.Context, int) (warifu.Completion, error)) (warifu.Result, error) {
		_, err := run(ctx, 1)
		committed = err == nil
		return warifu.Result{Accepted: committed}, err
	}}, nil)
	h := m.Wrap(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusNoContent)
		panic("boom")
	}))
	if got := recoverFrom(func() { post(h, "/orders", "x") }); got != "boom" || committed {
		t.Errorf("panicked with %v, committed = %t; want boom and no commit", got, committed)
	}
}
