package idemhttp_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/warifutest"
	"github.com/warifu/warifu/server/tenant"
)

// A final status is replayed, and a temporary one releases the key. ServerErrors decides for 5xx.
func TestResponseStatusDecidesWhetherARetryRuns(t *testing.T) {
	t.Parallel()
	srv := warifutest.NewServer(t)
	client := srv.Client()
	const runs, replays, inFlight409 = "runs again", "is replayed", "is in flight"
	for _, c := range []struct {
		status int
		policy idemhttp.ServerErrors
		retry  string
	}{
		{200, idemhttp.DefaultServerErrors, replays},
		{204, idemhttp.DefaultServerErrors, replays},
		{303, idemhttp.DefaultServerErrors, replays},
		{400, idemhttp.DefaultServerErrors, replays},
		{402, idemhttp.DefaultServerErrors, replays},
		{404, idemhttp.DefaultServerErrors, replays},
		{422, idemhttp.DefaultServerErrors, replays},
		{401, idemhttp.DefaultServerErrors, runs},
		{403, idemhttp.DefaultServerErrors, runs},
		{409, idemhttp.DefaultServerErrors, runs},
		{429, idemhttp.DefaultServerErrors, runs},
		{401, idemhttp.ReplayServerErrors, runs},
		{500, idemhttp.DefaultServerErrors, inFlight409},
		{503, idemhttp.LeaveServerErrors, inFlight409},
		{500, idemhttp.ReleaseServerErrors, runs},
		{503, idemhttp.ReleaseServerErrors, runs},
		{500, idemhttp.ReplayServerErrors, replays},
		{599, idemhttp.ReplayServerErrors, replays},
	} {
		t.Run(fmt.Sprintf("%d %s", c.status, c.policy), func(t *testing.T) {
			t.Parallel()
			m := newMiddleware(t, client, func(cfg *idemhttp.Config) { cfg.ServerErrors = c.policy })
			path := fmt.Sprintf("/%d/%s", c.status, c.policy)
			h := &countingHandler{handle: func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(c.status) }}
			first := post(m.Wrap(h), path, "x")
			wantStatus(t, first, c.status)
			if (first.Header().Get(headerExpires) != "") != (c.retry == replays) {
				t.Errorf("expiry = %q, want one only for a stored response", first.Header().Get(headerExpires))
			}
			again := post(m.Wrap(h), path, "x")
			switch c.retry {
			case runs:
				wantRuns(t, h, 2)
				wantReplay(t, again, false)
			case replays:
				wantRuns(t, h, 1)
				wantStatus(t, again, c.status)
				wantReplay(t, again, true)
			default:
				wantRuns(t, h, 1)
				wantProblem(t, again, &inFlight)
			}
		})
	}
}

func TestRecordsOutcomeFollowsTheResponseStatus(t *testing.T) {
	t.Parallel()
	m, srv := newMiddlewareAndServer(t, nil)
	for status, want := range map[int]warifu.Outcome{200: warifu.Succeeded, 302: warifu.Succeeded, 422: warifu.Rejected} {
		path := fmt.Sprintf("/orders/%d", status)
		post(m.Wrap(fixedResponseHandler(status, "text")), path, "x")
		// An operator can find the record from the key that a client reports.
		r, err := srv.Client().Lookup(t.Context(), consumer, idemhttp.EventID("acme", http.MethodPost, path, "k1"))
		if err != nil || r.Stored.Outcome != want || string(r.Stored.Body) != "text" {
			t.Errorf("status %d: Lookup = %+v, %v; want %s with the body", status, r, err, want)
		}
	}
}

func TestReleaseLetsARetryRunAgain(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	h := &countingHandler{handle: func(w http.ResponseWriter, r *http.Request) {
		if g, ok := idemhttp.Grant(r.Context()); !ok || g.Fence == 0 || !idemhttp.Release(r.Context()) {
			t.Error("want a grant with a fence in the handler's context, and Release to succeed")
		}
		w.WriteHeader(http.StatusUnprocessableEntity)
	}}
	for range 2 {
		w := post(m.Wrap(h), "/orders", "x")
		wantStatus(t, w, http.StatusUnprocessableEntity)
		if w.Header().Get(headerExpires) != "" {
			t.Error("a released response has an expiry, as if it were stored")
		}
	}
	wantRuns(t, h, 2)
	if _, ok := idemhttp.Grant(t.Context()); ok || idemhttp.Release(t.Context()) || idemhttp.Fail(t.Context(), errors.New("x")) {
		t.Error("Grant, Release or Fail succeeded on a context without a request")
	}
}

// Fail reports that the handler's outcome is unknown, whatever status it writes.
func TestFailLeavesTheKeyInFlightAndHidesASuccess(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	failing := func(status int) *countingHandler {
		return &countingHandler{handle: func(w http.ResponseWriter, r *http.Request) {
			idemhttp.Fail(r.Context(), errors.New("lost the database"))
			w.WriteHeader(status)
		}}
	}
	wantStatus(t, post(m.Wrap(failing(404)), "/orders", "x"), 404)
	wantProblem(t, post(m.Wrap(createdHandler()), "/orders", "x"), &inFlight)
	// The client must not see a success that is not stored.
	wantProblem(t, post(m.Wrap(failing(200)), "/orders/2", "x"), &outcomeUnknown)
}

func TestBackendErrorsMapToProblemsWithoutTheirText(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		err  error
		want *problem
	}{
		{warifu.ErrInProgress, &inFlight},
		{warifu.ErrMismatch, &keyReused},
		{warifu.ErrInDoubt, &inDoubt},
		{warifu.ErrTooOld, &tooOld},
		{warifu.ErrUnavailable, &unavailable},
		{warifu.ErrOverloaded, &unavailable},
		{warifu.ErrQuotaExceeded, &unavailable},
		{warifu.ErrUnprotected, &unavailable},
		{warifu.ErrClosed, &unavailable},
		{errors.New("pq: the database system is starting up"), &unavailable},
		{warifu.ErrInvalid, &internal},
		{warifu.ErrUnauthenticated, &internal},
		{warifu.ErrPermissionDenied, &internal},
		{warifu.ErrUnknownConsumer, &internal},
		{warifu.ErrReply, &internal},
		{warifu.ErrInternal, &internal},
	} {
		m := newMiddleware(t, backendFunc(func(_ context.Context, _ warifu.Event, _ warifu.Handler) (warifu.Result, error) {
			return warifu.Result{}, fmt.Errorf("secret: %w", c.err)
		}), nil)
		h := createdHandler()
		w := post(m.Wrap(h), "/orders", "x")
		wantProblem(t, w, c.want)
		wantRuns(t, h, 0)
		if strings.Contains(w.Body.String(), "secret") {
			t.Errorf("the response leaks the backend's error: %s", w.Body)
		}
	}
	m := newMiddleware(t, backendFunc(func(context.Context, warifu.Event, warifu.Handler) (warifu.Result, error) {
		return warifu.Result{}, &warifu.Error{RetryAfter: 1500 * time.Millisecond}
	}), nil)
	w := post(m.Wrap(createdHandler()), "/orders", "x")
	wantProblem(t, w, &unavailable)
	if got := w.Header().Get("Retry-After"); got != "2" {
		t.Errorf("Retry-After = %q, want 1.5s rounded up to 2", got)
	}
}

func TestFinalResponseIsWithheldIfItCannotBeStored(t *testing.T) {
	t.Parallel()
	for _, err := range []error{warifu.ErrUnavailable, warifu.ErrStale, warifu.ErrResultConflict, errors.New("commit failed")} {
		for _, status := range []int{200, 404} {
			m := newMiddleware(t, completionLosingBackend(err), nil)
			h := &countingHandler{handle: func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("X-Order", "1042")
				w.Header().Set("Set-Cookie", "a=b")
				w.WriteHeader(status)
			}}
			if status == 404 { // returns only err, because ErrRejected would mean that it was stored
				m = newMiddleware(t, backendFunc(func(ctx context.Context, _ warifu.Event, handler warifu.Handler) (warifu.Result, error) {
					_, _ = handler(ctx, warifu.Grant{})
					return warifu.Result{Applied: true}, err
				}), nil)
			}
			w := post(m.Wrap(h), "/orders", "x")
			wantProblem(t, w, &outcomeUnknown)
			if w.Header().Get("X-Order") != "" || w.Header().Get("Set-Cookie") != "" {
				t.Errorf("%v: the problem has the handler's headers: %v", err, w.Header())
			}
		}
	}
	// A response that would not be stored anyway is sent, even if the backend fails.
	m := newMiddleware(t, completionLosingBackend(warifu.ErrUnavailable), nil)
	wantStatus(t, post(m.Wrap(fixedResponseHandler(500, "boom")), "/orders", "x"), 500)
	wantStatus(t, post(m.Wrap(fixedResponseHandler(429, "slow")), "/orders", "x"), 429)
}

func TestUnreachableServerGives503WithoutRunning(t *testing.T) {
	t.Parallel()
	apiKey, _ := tenant.NewKey("test")
	client, err := warifu.New("http://127.0.0.1:1", warifu.WithAPIKey(apiKey), warifu.WithRetry(warifu.RetryPolicy{Tries: 1}))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = client.Close() }()
	h := createdHandler()
	w := post(newMiddleware(t, client, nil).Wrap(h), "/orders", "x")
	wantProblem(t, w, &unavailable)
	wantRuns(t, h, 0)
}
