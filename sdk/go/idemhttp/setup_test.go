package idemhttp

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
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// sdk/vectors/http.json covers forms, presets and statuses over HTTP. These tests cover
// what only Go code can set up.

func TestWebhookConfigErrors(t *testing.T) {
	t.Parallel()
	backend, valid := lost(nil), GitHubWebhook("secret")
	handle := func(context.Context, Delivery) error { return nil }
	for i, webhook := range []*Webhook{{}, StripeWebhook(), GitHubWebhook(""), ShopifyWebhook("a", ""), StandardWebhook("whsec_"), StandardWebhook("whpk_abc")} {
		_, middlewareErr := New(Config{Backend: backend, Consumer: consumer, Webhook: webhook})
		_, receiverErr := NewReceiver(ReceiverConfig{Backend: backend, Consumer: consumer, Webhook: webhook, Handle: handle})
		if middlewareErr == nil || receiverErr == nil {
			t.Errorf("%d: accepted: %v, %v", i, middlewareErr, receiverErr)
		}
	}
	for i, c := range []Config{{Principal: byAccount}, {Optional: true}, {Key: Header("X-Id")}} {
		c.Backend, c.Consumer, c.Webhook = backend, consumer, valid
		if _, err := New(c); err == nil {
			t.Errorf("%d: accepted beside Webhook", i)
		}
	}
	if _, err := NewReceiver(ReceiverConfig{Backend: backend, Consumer: consumer, Webhook: valid, Handle: handle, ID: Header("X-Id")}); err == nil {
		t.Error("accepted an ID beside Webhook")
	}
}

// A Standard Webhooks sender disables an endpoint that responds with 410.
func TestResolvedWebhookIsAcknowledged(t *testing.T) {
	t.Parallel()
	backend := backendFunc(func(context.Context, warifu.Event, warifu.Handler) (warifu.Result, error) {
		return warifu.Result{Replayed: true, Accepted: true, Stored: warifu.Stored{Outcome: warifu.Rejected}}, warifu.ErrRejected
	})
	m := over(t, backend, func(c *Config) { c.Principal, c.Webhook = nil, GitHubWebhook("secret") })
	const signature = "sha256=117eca332f7e13ccb8e4574e4f33daa212a9231353670c2b8b4797df0bb77afa" // of "x", by openssl dgst -sha256 -hmac secret
	wantStatus(t, post(m.Wrap(created()), "/hooks", "x", with("X-GitHub-Delivery", "1"), with("X-Hub-Signature-256", signature)), http.StatusOK)
}

func TestConsumedBodyIsLoggedByDefault(t *testing.T) { // not parallel: it replaces the default logger
	var log bytes.Buffer
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
	m := over(t, lost(nil), nil)
	wantProblem(t, post(m.Wrap(created()), "/orders", "x", func(r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) }), &internal)
	if !strings.Contains(log.String(), errBodyRead.Error()) {
		t.Errorf("logged %q", log.String())
	}
}

func TestClosedBodyIsASetUpError(t *testing.T) {
	t.Parallel()
	m := over(t, lost(nil), func(c *Config) { c.Logger = slog.New(slog.DiscardHandler) })
	closed := func(r *http.Request) { r.Body = io.NopCloser(iotest.ErrReader(http.ErrBodyReadAfterClose)) }
	wantProblem(t, post(m.Wrap(created()), "/orders", "x", closed), &internal)
}

func TestKeyIsClaimedOnceAroundAnotherConsumer(t *testing.T) {
	t.Parallel()
	outer, srv := setup(t, nil)
	between := over(t, srv.Client(), func(c *Config) { c.Consumer = "other" })
	wantStatus(t, post(outer.Wrap(between.Wrap(outer.Wrap(created()))), "/orders", "x"), http.StatusCreated)
}

func TestMountedTwiceAroundABodyReader(t *testing.T) {
	t.Parallel()
	m, _ := setup(t, nil)
	h := created()
	app := m.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		m.Wrap(h).ServeHTTP(w, r)
	}))
	for range 2 {
		wantStatus(t, post(app, "/orders", "x"), http.StatusCreated)
	}
	wantRuns(t, h, 1)
}

func TestPanicAfterResponding(t *testing.T) {
	t.Parallel()
	m, _ := setup(t, func(c *Config) { c.Logger = slog.New(slog.DiscardHandler) }, warifutest.Policy{})
	for i, c := range []struct {
		header, value, body string
		status, retry       int
	}{
		{"Content-Length", "4", "done", http.StatusCreated, http.StatusCreated},
		{"Content-Length", "5", "half", http.StatusCreated, http.StatusConflict},
		{"Content-Type", "application/json", "[1]", http.StatusCreated, http.StatusCreated},
		{"Content-Type", "application/json", "[1", http.StatusCreated, http.StatusConflict},
		{"Content-Type", "application/x-ndjson", "[1]\n", http.StatusCreated, http.StatusConflict},
		{"Content-Type", "text/plain", "", http.StatusCreated, http.StatusConflict},
		{"Content-Type", "text/plain", "", http.StatusNoContent, http.StatusNoContent},
	} {
		h := &counted{handle: func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(c.header, c.value)
			w.WriteHeader(c.status)
			_, _ = io.WriteString(w, c.body)
			panic("boom")
		}}
		path := "/orders/" + strconv.Itoa(i)
		if got := panics(func() { post(m.Wrap(h), path, "x") }); got != "boom" {
			t.Errorf("%d: panicked with %v", i, got)
		}
		wantStatus(t, post(m.Wrap(h), path, "x"), c.retry)
		wantRuns(t, h, 1)
	}
}

func TestPanicAfterRespondingRollsBack(t *testing.T) {
	t.Parallel()
	committed := false
	m := over(t, &Transactional[int]{Apply: func(ctx context.Context, _ warifu.Event, run func(context.Context, int) (warifu.Completion, error)) (warifu.Result, error) {
		_, err := run(ctx, 1)
		committed = err == nil
		return warifu.Result{Accepted: committed}, err
	}}, nil)
	h := m.Wrap(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusNoContent)
		panic("boom")
	}))
	if got := panics(func() { post(h, "/orders", "x") }); got != "boom" || committed {
		t.Errorf("panicked with %v; committed: %t", got, committed)
	}
}
