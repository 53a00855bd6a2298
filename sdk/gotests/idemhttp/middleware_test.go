package idemhttp_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/digest"
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// post sends the Idempotency-Key "k1" from the account "acme", unless an edit changes that. A principal
// is the caller's identity, and a problem is an RFC 9457 error response.

func TestRetryIsReplayed(t *testing.T) {
	t.Parallel()
	m, srv := newMiddlewareAndServer(t, func(c *idemhttp.Config) {
		c.Clock = func() time.Time { return time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC) }
	},
		warifutest.Policy{Window: 12 * time.Hour, Retention: 24 * time.Hour})
	h := createdHandler()
	first := post(m.Wrap(h), "/orders", "seven")
	again := post(m.Wrap(h), "/orders", "seven", withKey(`"k1"`)) // the quoted form is the same key
	// A restarted process replays the response too.
	restarted := newMiddleware(t, srv.Client(), nil)
	later := post(restarted.Wrap(h), "/orders", "seven")
	for i, w := range []*httptest.ResponseRecorder{first, again, later} {
		wantStatus(t, w, http.StatusCreated)
		wantReplay(t, w, i > 0)
		if w.Body.String() != "created seven" || w.Header().Get("Location") != "/orders/1" ||
			w.Header().Get("Content-Type") != "text/plain; charset=utf-8" || w.Header().Get("Content-Length") != "13" {
			t.Errorf("response %d: headers %v, body %s; want the original Location, type, length and body", i, w.Header(), w.Body)
		}
		// The expiry is the clock's time plus the retention of 24 hours.
		if got := w.Header().Get(headerExpires); got != "Sat, 03 Jan 2026 03:04:05 GMT" {
			t.Errorf("response %d: expiry = %q, want 24 hours after the first request", i, got)
		}
	}
	if again.Header().Get(headerKey) != `"k1"` || first.Header().Get(headerKey) != "k1" {
		t.Errorf("echoed keys = %q and %q, want each as it was sent", first.Header().Get(headerKey), again.Header().Get(headerKey))
	}
	wantRuns(t, h, 1)
}

func TestKeyIsScopedToItsPrincipalMethodAndPath(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, func(c *idemhttp.Config) {
		c.Principal = func(r *http.Request) (string, error) {
			account, _, _ := strings.Cut(r.Header.Get("X-Api-Key"), ".")
			return account, nil
		}
	})
	h := createdHandler()
	patch := func(r *http.Request) { r.Method = http.MethodPatch }
	for _, c := range []struct {
		name     string
		path     string
		edits    []requestEdit
		replayed bool
	}{
		{"first", "/orders/1", []requestEdit{withHeader("X-Api-Key", "acme.old")}, false},
		{"another credential of the account", "/orders/1", []requestEdit{withHeader("X-Api-Key", "acme.new")}, true},
		{"another account", "/orders/1", []requestEdit{withHeader("X-Api-Key", "other.old")}, false},
		{"another path", "/orders/2", []requestEdit{withHeader("X-Api-Key", "acme.old")}, false},
		{"another method", "/orders/1", []requestEdit{withHeader("X-Api-Key", "acme.old"), patch}, false},
		{"another key", "/orders/1", []requestEdit{withHeader("X-Api-Key", "acme.old"), withKey("k2")}, false},
		{"another case of the key", "/orders/1", []requestEdit{withHeader("X-Api-Key", "acme.old"), withKey("K1")}, false},
	} {
		w := post(m.Wrap(h), c.path, "x", c.edits...)
		wantStatus(t, w, http.StatusCreated)
		if got := w.Header().Get(headerReplayed) != ""; got != c.replayed {
			t.Errorf("%s: replayed = %t, want %t", c.name, got, c.replayed)
		}
	}
	stripped := http.StripPrefix("/v1", m.Wrap(h))
	other := http.StripPrefix("/v2", m.Wrap(h))
	account := withHeader("X-Api-Key", "acme.old")
	one, two := post(stripped, "/v1/orders", "x", account), post(other, "/v2/orders", "x", account)
	wantReplay(t, one, false)
	wantReplay(t, two, false) // the scope is the path that the client sent
}

func TestInvalidRequestsGetAProblemWithoutRunning(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.RequestBytesMax = 8 })
	h := createdHandler()
	noKey := func(r *http.Request) { r.Header.Del(headerKey) }
	for _, c := range []struct {
		name string
		body string
		edit requestEdit
		want *problem
	}{
		{"no key", "x", noKey, &keyMissing},
		{"an empty key", "x", withKey(""), &keyInvalid},
		{"a bad key", "x", withKey(`"k`), &keyInvalid},
		{"two keys", "x", func(r *http.Request) { r.Header.Add(headerKey, "k2") }, &keyInvalid},
		{"unknown caller", "x", withHeader("X-Account", ""), &callerUnknown},
		{"too long", "123456789", func(*http.Request) {}, &bodyTooLarge},
		{"too long, without Content-Length", "123456789", func(r *http.Request) { r.ContentLength = -1 }, &bodyTooLarge},
		{"body already consumed", "", func(r *http.Request) { r.ContentLength = 3 }, &internal},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			d := wantProblem(t, post(m.Wrap(h), "/orders", c.body, c.edit), c.want)
			if c.want == &internal && d.Detail != "" {
				t.Errorf("detail = %q, want none for an internal error", d.Detail)
			}
		})
	}
	t.Cleanup(func() { wantRuns(t, h, 0) })
	longest := createdHandler()
	wantStatus(t, post(m.Wrap(longest), "/orders", "12345678"), http.StatusCreated)
}

func TestOptionalKeyLetsKeylessRequestsAndGETsThrough(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.Optional = true })
	h := createdHandler()
	noKey := func(r *http.Request) { r.Header.Del(headerKey) }
	get := func(r *http.Request) { r.Method = http.MethodGet }
	for _, edits := range [][]requestEdit{{noKey}, {noKey}, {get}, {get}} {
		w := post(m.Wrap(h), "/orders", "x", edits...)
		wantStatus(t, w, http.StatusCreated)
		wantReplay(t, w, false)
		if w.Body.String() != "created x" {
			t.Errorf("body = %q, want the handler's", w.Body)
		}
	}
	wantRuns(t, h, 4)
	wantProblem(t, post(m.Wrap(h), "/orders", "x", withKey("")), &keyInvalid) // an empty header is invalid, not absent
	// A request whose body has no key needs no principal.
	m, _ = newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.Optional, c.Key = true, idemhttp.JSONPointer("/id") })
	for range 2 {
		if w := post(m.Wrap(h), "/orders", "{}", withHeader("X-Account", "")); w.Body.String() != "created {}" {
			t.Errorf("response = %d %s, want the handler's", w.Code, w.Body)
		}
	}
	wantRuns(t, h, 6)
	wantProblem(t, post(m.Wrap(h), "/orders", `{"id":7}`, withHeader("X-Account", "")), &callerUnknown)
}

func TestKeyReusedWithAnotherBodyOrQueryIsRejected(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	h := createdHandler()
	wantStatus(t, post(m.Wrap(h), "/orders", `{"a":1,"b":2}`), http.StatusCreated)
	for _, c := range []struct{ path, body string }{
		{"/orders", `{"a":1,"b":3}`}, {"/orders", `{"b":2,"a":1}`}, {"/orders", ""}, {"/orders?dry_run=1", `{"a":1,"b":2}`},
	} {
		w := post(m.Wrap(h), c.path, c.body)
		wantProblem(t, w, &keyReused)
		if w.Body.Len() > 0 && strings.Contains(w.Body.String(), "created") {
			t.Errorf("the problem reveals the stored response: %s", w.Body)
		}
	}
	wantRuns(t, h, 1)
}

func TestJSONContentIgnoresMemberOrderAndFormatting(t *testing.T) {
	t.Parallel()
	scheme, err := digest.New(digest.Config{Schema: "order", Version: 2})
	if err != nil {
		t.Fatal(err)
	}
	m, _ := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.Fingerprint = idemhttp.JSONContent(scheme) })
	h := createdHandler()
	wantReplay(t, post(m.Wrap(h), "/orders", `{"a":1,"b":2}`), false)
	wantReplay(t, post(m.Wrap(h), "/orders", ` {"b": 2.0, "a": 1}`), true)
	wantProblem(t, post(m.Wrap(h), "/orders", `{"a":1,"b":3}`), &keyReused)
	wantProblem(t, post(m.Wrap(h), "/orders", `{"a":1,"a":1}`), &bodyInvalid)
	wantProblem(t, post(m.Wrap(h), "/orders", ``), &keyReused)
	wantRuns(t, h, 1)
}

func TestStripeModeReplaysServerErrorsAndUsesStripesErrors(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.Stripe = true })
	h := fixedResponseHandler(http.StatusInternalServerError, "boom")
	wantStatus(t, post(m.Wrap(h), "/charges", "x"), http.StatusInternalServerError)
	again := post(m.Wrap(h), "/charges", "x")
	wantStatus(t, again, http.StatusInternalServerError)
	wantReplay(t, again, true)
	if again.Body.String() != "boom" || again.Header().Get("Stripe-Should-Retry") != "false" {
		t.Errorf("replay has headers %v and body %s, want boom with Stripe-Should-Retry false", again.Header(), again.Body)
	}
	wantRuns(t, h, 1)
	for _, w := range []*httptest.ResponseRecorder{post(m.Wrap(h), "/charges", "y"), post(m.Wrap(h), "/refunds", "x")} {
		wantStatus(t, w, http.StatusBadRequest)
		d := wantProblem(t, w, &problem{slug: keyReused.slug, status: http.StatusBadRequest})
		if d.Error == nil || d.Error.Type != "idempotency_error" || d.Error.Message == "" || w.Header().Get("Stripe-Should-Retry") != "false" {
			t.Errorf("headers %v, body %s; want an idempotency_error with Stripe-Should-Retry false", w.Header(), w.Body)
		}
	}
	patch := func(r *http.Request) { r.Method = http.MethodPatch }
	wantReplay(t, post(m.Wrap(h), "/charges", "x", patch), false) // only POST uses keys
	wantRuns(t, h, 2)
}

func TestConcurrentRequestsRunOnce(t *testing.T) {
	t.Parallel()
	const callers = 64
	for _, wait := range []time.Duration{0, waitMax} {
		t.Run("wait "+wait.String(), func(t *testing.T) {
			t.Parallel()
			m, _ := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.Wait = wait })
			others := make(chan struct{}, callers)
			h := &countingHandler{}
			h.handle = func(w http.ResponseWriter, _ *http.Request) {
				if wait == 0 { // runs until all the others were rejected
					for range callers - 1 {
						<-others
					}
				}
				_, _ = w.Write([]byte("once"))
			}
			var all sync.WaitGroup
			statuses := make(chan int, callers)
			for range callers {
				all.Go(func() {
					w := post(m.Wrap(h), "/orders", "x")
					if w.Code == http.StatusConflict {
						wantProblem(t, w, &inFlight)
						others <- struct{}{}
					} else if w.Body.String() != "once" {
						t.Errorf("response = %d %s, want 409 or the handler's body", w.Code, w.Body)
					}
					statuses <- w.Code
				})
			}
			all.Wait()
			close(statuses)
			got := map[int]int{}
			for s := range statuses {
				got[s]++
			}
			want := map[int]int{http.StatusOK: 1, http.StatusConflict: callers - 1}
			if wait > 0 {
				want = map[int]int{http.StatusOK: callers}
			}
			if fmt.Sprint(got) != fmt.Sprint(want) {
				t.Errorf("statuses %v, want %v", got, want)
			}
			wantRuns(t, h, 1)
		})
	}
}

// Once the 30s lease has expired, a retry runs again. Under the Hold policy, the key is in doubt
// instead, and retries are refused until an operator resolves it.
func TestPanicBlocksTheKeyUntilItsLeaseExpires(t *testing.T) {
	t.Parallel()
	for _, hold := range []bool{false, true} {
		t.Run(fmt.Sprintf("hold %t", hold), func(t *testing.T) {
			t.Parallel()
			m, srv := newMiddlewareAndServer(t, nil, warifutest.Policy{Hold: hold})
			for i, value := range []any{"boom", http.ErrAbortHandler} {
				path := fmt.Sprintf("/orders/%d", i)
				broken := &countingHandler{handle: func(w http.ResponseWriter, _ *http.Request) {
					_, _ = w.Write([]byte("half"))
					panic(value)
				}}
				if got := recoverFrom(func() { post(m.Wrap(broken), path, "x") }); got != value {
					t.Fatalf("panicked with %v, want %v", got, value)
				}
				wantProblem(t, post(m.Wrap(createdHandler()), path, "x"), &inFlight)
				srv.Clock.Advance(31 * time.Second)
				w := post(m.Wrap(createdHandler()), path, "x")
				if hold {
					wantProblem(t, w, &inDoubt)
				} else {
					wantStatus(t, w, http.StatusCreated)
				}
			}
		})
	}
}

func recoverFrom(f func()) (value any) {
	defer func() { value = recover() }()
	f()
	return nil
}

// The default redelivery window is 24 hours.
func TestRequestOlderThanTheWindowIsRejected(t *testing.T) {
	t.Parallel()
	var srv *warifutest.Server
	m, srv := newMiddlewareAndServer(t, func(c *idemhttp.Config) {
		c.Time = func(*http.Request, string) time.Time { return srv.Clock.Now().Add(-48 * time.Hour) }
	})
	h := createdHandler()
	wantProblem(t, post(m.Wrap(h), "/orders", "x"), &tooOld)
	wantRuns(t, h, 0)
}

func TestDisconnectDoesNotCancelTheHandlerOrLoseItsResponse(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	started, left := make(chan struct{}), make(chan struct{})
	h := &countingHandler{handle: func(w http.ResponseWriter, r *http.Request) {
		close(started)
		<-left
		if r.Context().Err() != nil {
			t.Error("the handler's context was canceled")
		}
		_, _ = w.Write([]byte("done"))
	}}
	ctx, leave := context.WithCancel(context.Background())
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		post(m.Wrap(h), "/orders", "x", func(r *http.Request) { *r = *r.WithContext(ctx) })
	}()
	receive(t, started)
	leave()
	close(left)
	receive(t, finished)
	w := post(m.Wrap(h), "/orders", "x")
	wantReplay(t, w, true)
	if w.Body.String() != "done" {
		t.Errorf("retry = %d %s, want the body done", w.Code, w.Body)
	}
	wantRuns(t, h, 1)
}

func TestDisconnectBeforeTheHandlerLeavesTheKeyFree(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, nil)
	h := createdHandler()
	ctx, leave := context.WithCancel(context.Background())
	leave()
	gone := func(r *http.Request) { *r = *r.WithContext(ctx) }
	wantProblem(t, post(m.Wrap(h), "/orders", "x", gone), &unavailable)
	wantRuns(t, h, 0)
	wantStatus(t, post(m.Wrap(h), "/orders", "x"), http.StatusCreated)
	// The client disconnects between the grant and the start of the handler.
	between := newMiddleware(t, backendFunc(func(ctx context.Context, _ warifu.Event, handler warifu.Handler) (warifu.Result, error) {
		<-ctx.Done()
		_, err := handler(context.WithoutCancel(ctx), warifu.Grant{})
		if !warifu.IsRetryable(err) {
			t.Errorf("handler error = %v, want a retryable one, which releases the key", err)
		}
		return warifu.Result{}, err
	}), nil)
	wantProblem(t, post(between.Wrap(h), "/orders/2", "x", gone), &unavailable)
	wantRuns(t, h, 1)
}

// The request's deadline cancels the handler. If it then writes nothing, net/http would respond 200.
func TestSilentHandlerAfterItsDeadlineHasAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var handled error
		m := newMiddleware(t, backendFunc(func(ctx context.Context, _ warifu.Event, handler warifu.Handler) (warifu.Result, error) {
			_, handled = handler(ctx, warifu.Grant{})
			return warifu.Result{}, handled
		}), nil)
		h := &countingHandler{handle: func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }}
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		w := post(m.Wrap(h), "/orders", "x", func(r *http.Request) { *r = *r.WithContext(ctx) })
		wantProblem(t, w, &outcomeUnknown)
		if !errors.Is(handled, idemhttp.ErrOutcomeUnknown) {
			t.Errorf("handler error = %v, want ErrOutcomeUnknown, which leaves the key in flight", handled)
		}
	})
}

// Failing open runs the handler unprotected, without a grant. The client journals the run locally.
func TestStoreOutageFailsOpenOrClosedByTheConsumersPolicy(t *testing.T) {
	t.Parallel()
	for _, open := range []bool{false, true} {
		t.Run(fmt.Sprintf("open %t", open), func(t *testing.T) {
			t.Parallel()
			m, srv := newMiddlewareAndServer(t, nil, warifutest.Policy{FailOpen: open})
			srv.Clock.Set(time.Now()) // the journal's times are the client's
			h := createdHandler()
			if w := post(m.Wrap(h), "/orders", "x"); w.Header().Get(headerExpires) == "" { // also fetches the policy
				t.Errorf("headers = %v, want an expiry", w.Header())
			}
			outage := srv.StoreOutage()
			defer outage.End()
			w := post(m.Wrap(h), "/orders/2", "x")
			if !open {
				wantProblem(t, w, &unavailable)
				wantRuns(t, h, 1)
				return
			}
			wantStatus(t, w, http.StatusCreated)
			if w.Header().Get(headerExpires) != "" {
				t.Error("an unprotected response has an expiry, as if the server had stored it")
			}
			wantReplay(t, post(m.Wrap(h), "/orders/2", "x"), true) // replayed from the client's own journal
			wantRuns(t, h, 2)
		})
	}
}
