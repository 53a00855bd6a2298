package idemhttp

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
	"github.com/warifu/warifu/sdk/go/warifutest"
)

func TestRetryIsReplayed(t *testing.T) {
	t.Parallel()
	m, srv := setup(t, func(c *Config) { c.Clock = func() time.Time { return time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC) } },
		warifutest.Policy{Window: 12 * time.Hour, Retention: 24 * time.Hour})
	h := created()
	first := post(m.Wrap(h), "/orders", "seven")
	again := post(m.Wrap(h), "/orders", "seven", key(`"k1"`)) // quoted or bare, it is the same
	// Complaint 11: a new process knows what the old one did.
	restarted := over(t, srv.Client(), nil)
	later := post(restarted.Wrap(h), "/orders", "seven")
	for i, w := range []*httptest.ResponseRecorder{first, again, later} {
		wantStatus(t, w, http.StatusCreated)
		wantReplay(t, w, i > 0)
		if w.Body.String() != "created seven" || w.Header().Get("Location") != "/orders/1" ||
			w.Header().Get("Content-Type") != "text/plain; charset=utf-8" || w.Header().Get("Content-Length") != "13" {
			t.Errorf("%d: %v %s", i, w.Header(), w.Body)
		}
		// Complaint 42: until when the key is remembered.
		if got := w.Header().Get(headerExpires); got != "Sat, 03 Jan 2026 03:04:05 GMT" {
			t.Errorf("%d: expires %q", i, got)
		}
	}
	if again.Header().Get(headerKey) != `"k1"` || first.Header().Get(headerKey) != "k1" {
		t.Errorf("echoes %q and %q", first.Header().Get(headerKey), again.Header().Get(headerKey))
	}
	wantRuns(t, h, 1)
}

// Complaints 22, 29 and 30: a key is of one principal, method and path, whatever
// the credential.
func TestKeysAreScoped(t *testing.T) {
	t.Parallel()
	m, _ := setup(t, func(c *Config) {
		c.Principal = func(r *http.Request) (string, error) {
			account, _, _ := strings.Cut(r.Header.Get("X-Api-Key"), ".")
			return account, nil
		}
	})
	h := created()
	patch := func(r *http.Request) { r.Method = http.MethodPatch }
	for _, c := range []struct {
		name     string
		path     string
		edits    []edit
		replayed bool
	}{
		{"first", "/orders/1", []edit{with("X-Api-Key", "acme.old")}, false},
		{"another credential of the account", "/orders/1", []edit{with("X-Api-Key", "acme.new")}, true},
		{"another account", "/orders/1", []edit{with("X-Api-Key", "other.old")}, false},
		{"another path", "/orders/2", []edit{with("X-Api-Key", "acme.old")}, false},
		{"another method", "/orders/1", []edit{with("X-Api-Key", "acme.old"), patch}, false},
		{"another key", "/orders/1", []edit{with("X-Api-Key", "acme.old"), key("k2")}, false},
		{"another case of the key", "/orders/1", []edit{with("X-Api-Key", "acme.old"), key("K1")}, false},
	} {
		w := post(m.Wrap(h), c.path, "x", c.edits...)
		wantStatus(t, w, http.StatusCreated)
		if got := w.Header().Get(headerReplayed) != ""; got != c.replayed {
			t.Errorf("%s: replayed %t", c.name, got)
		}
	}
	stripped := http.StripPrefix("/v1", m.Wrap(h))
	other := http.StripPrefix("/v2", m.Wrap(h))
	account := with("X-Api-Key", "acme.old")
	one, two := post(stripped, "/v1/orders", "x", account), post(other, "/v2/orders", "x", account)
	wantReplay(t, one, false)
	wantReplay(t, two, false) // another path, as the client sees it
}

// Complaint 7: no key is an error, and never a key that all share.
func TestRequestsThatAreRefused(t *testing.T) {
	t.Parallel()
	m, _ := setup(t, func(c *Config) { c.RequestBytesMax = 8 })
	h := created()
	noKey := func(r *http.Request) { r.Header.Del(headerKey) }
	for _, c := range []struct {
		name string
		body string
		edit edit
		want *problem
	}{
		{"no key", "x", noKey, &keyMissing},
		{"an empty key", "x", key(""), &keyInvalid},
		{"a bad key", "x", key(`"k`), &keyInvalid},
		{"two keys", "x", func(r *http.Request) { r.Header.Add(headerKey, "k2") }, &keyInvalid},
		{"nobody's request", "x", with("X-Account", ""), &callerUnknown},
		{"too long", "123456789", func(*http.Request) {}, &bodyTooLarge},
		{"too long, and does not say so", "123456789", func(r *http.Request) { r.ContentLength = -1 }, &bodyTooLarge},
		{"read before", "", func(r *http.Request) { r.ContentLength = 3 }, &internal},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			d := wantProblem(t, post(m.Wrap(h), "/orders", c.body, c.edit), c.want)
			if c.want == &internal && d.Detail != "" {
				t.Errorf("tells the client %q", d.Detail)
			}
		})
	}
	t.Cleanup(func() { wantRuns(t, h, 0) })
	longest := created()
	wantStatus(t, post(m.Wrap(longest), "/orders", "12345678"), http.StatusCreated)
}

func TestWhatPasses(t *testing.T) {
	t.Parallel()
	m, _ := setup(t, func(c *Config) { c.Optional = true })
	h := created()
	noKey := func(r *http.Request) { r.Header.Del(headerKey) }
	get := func(r *http.Request) { r.Method = http.MethodGet }
	for _, edits := range [][]edit{{noKey}, {noKey}, {get}, {get}} {
		w := post(m.Wrap(h), "/orders", "x", edits...)
		wantStatus(t, w, http.StatusCreated)
		wantReplay(t, w, false)
		if w.Body.String() != "created x" {
			t.Errorf("body %q", w.Body)
		}
	}
	wantRuns(t, h, 4)
	wantProblem(t, post(m.Wrap(h), "/orders", "x", key("")), &keyInvalid) // present, and no key
	// Nobody asks whose request it is where its body has no key.
	m, _ = setup(t, func(c *Config) { c.Optional, c.Key = true, JSONPointer("/id") })
	for range 2 {
		if w := post(m.Wrap(h), "/orders", "{}", with("X-Account", "")); w.Body.String() != "created {}" {
			t.Errorf("%d %s", w.Code, w.Body)
		}
	}
	wantRuns(t, h, 6)
	wantProblem(t, post(m.Wrap(h), "/orders", `{"id":7}`, with("X-Account", "")), &callerUnknown)
}

func TestAnotherContent(t *testing.T) {
	t.Parallel()
	m, _ := setup(t, nil)
	h := created()
	wantStatus(t, post(m.Wrap(h), "/orders", `{"a":1,"b":2}`), http.StatusCreated)
	for _, c := range []struct{ path, body string }{
		{"/orders", `{"a":1,"b":3}`}, {"/orders", `{"b":2,"a":1}`}, {"/orders", ""}, {"/orders?dry_run=1", `{"a":1,"b":2}`},
	} {
		w := post(m.Wrap(h), c.path, c.body)
		wantProblem(t, w, &keyReused)
		if w.Body.Len() > 0 && strings.Contains(w.Body.String(), "created") {
			t.Errorf("reveals %s", w.Body)
		}
	}
	wantRuns(t, h, 1)
}

// Complaint 8: the order of members is no other content, where that is wanted.
func TestCanonicalContent(t *testing.T) {
	t.Parallel()
	scheme, err := digest.New(digest.Config{Schema: "order", Version: 2})
	if err != nil {
		t.Fatal(err)
	}
	m, _ := setup(t, func(c *Config) { c.Fingerprint = JSONContent(scheme) })
	h := created()
	wantReplay(t, post(m.Wrap(h), "/orders", `{"a":1,"b":2}`), false)
	wantReplay(t, post(m.Wrap(h), "/orders", ` {"b": 2.0, "a": 1}`), true)
	wantProblem(t, post(m.Wrap(h), "/orders", `{"a":1,"b":3}`), &keyReused)
	wantProblem(t, post(m.Wrap(h), "/orders", `{"a":1,"a":1}`), &bodyInvalid)
	wantProblem(t, post(m.Wrap(h), "/orders", ``), &keyReused)
	wantRuns(t, h, 1)
}

func TestStripeMode(t *testing.T) {
	t.Parallel()
	m, _ := setup(t, func(c *Config) { c.Stripe = true })
	h := answers(http.StatusInternalServerError, "boom")
	wantStatus(t, post(m.Wrap(h), "/charges", "x"), http.StatusInternalServerError)
	again := post(m.Wrap(h), "/charges", "x")
	wantStatus(t, again, http.StatusInternalServerError)
	wantReplay(t, again, true)
	if again.Body.String() != "boom" || again.Header().Get("Stripe-Should-Retry") != "false" {
		t.Errorf("%v %s", again.Header(), again.Body)
	}
	wantRuns(t, h, 1)
	for _, w := range []*httptest.ResponseRecorder{post(m.Wrap(h), "/charges", "y"), post(m.Wrap(h), "/refunds", "x")} {
		wantStatus(t, w, http.StatusBadRequest)
		d := wantProblem(t, w, &problem{slug: keyReused.slug, status: http.StatusBadRequest})
		if d.Error == nil || d.Error.Type != "idempotency_error" || d.Error.Message == "" || w.Header().Get("Stripe-Should-Retry") != "false" {
			t.Errorf("%v %s", w.Header(), w.Body)
		}
	}
	patch := func(r *http.Request) { r.Method = http.MethodPatch }
	wantReplay(t, post(m.Wrap(h), "/charges", "x", patch), false) // keys are for POST
	wantRuns(t, h, 2)
}

func TestConcurrentRequestsRunOnce(t *testing.T) {
	t.Parallel()
	const callers = 64
	for _, wait := range []time.Duration{0, waitMax} {
		t.Run("wait "+wait.String(), func(t *testing.T) {
			t.Parallel()
			m, _ := setup(t, func(c *Config) { c.Wait = wait })
			others := make(chan struct{}, callers)
			h := &counted{}
			h.handle = func(w http.ResponseWriter, _ *http.Request) {
				if wait == 0 { // all others come while this runs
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
						t.Errorf("%d %s", w.Code, w.Body)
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

// Complaint 24: a crash does not block a key for as long as it is remembered, only
// for its lease.
func TestPanicLeavesTheKeyToThePolicy(t *testing.T) {
	t.Parallel()
	for _, hold := range []bool{false, true} {
		t.Run(fmt.Sprintf("hold %t", hold), func(t *testing.T) {
			t.Parallel()
			m, srv := setup(t, nil, warifutest.Policy{Hold: hold})
			for i, value := range []any{"boom", http.ErrAbortHandler} {
				path := fmt.Sprintf("/orders/%d", i)
				broken := &counted{handle: func(w http.ResponseWriter, _ *http.Request) {
					_, _ = w.Write([]byte("half"))
					panic(value)
				}}
				if got := panics(func() { post(m.Wrap(broken), path, "x") }); got != value {
					t.Fatalf("panicked with %v, want %v", got, value)
				}
				wantProblem(t, post(m.Wrap(created()), path, "x"), &inFlight)
				srv.Clock.Advance(31 * time.Second)
				w := post(m.Wrap(created()), path, "x")
				if hold { // complaints 5 and 25
					wantProblem(t, w, &inDoubt)
				} else {
					wantStatus(t, w, http.StatusCreated)
				}
			}
		})
	}
}

func panics(f func()) (value any) {
	defer func() { value = recover() }()
	f()
	return nil
}

func TestTooOld(t *testing.T) {
	t.Parallel()
	var srv *warifutest.Server
	m, srv := setup(t, func(c *Config) {
		c.Time = func(*http.Request, string) time.Time { return srv.Clock.Now().Add(-48 * time.Hour) }
	})
	h := created()
	wantProblem(t, post(m.Wrap(h), "/orders", "x"), &tooOld)
	wantRuns(t, h, 0)
}

// Complaint 27: a client that goes away loses nothing, and stops nothing that has
// begun.
func TestClientThatLeaves(t *testing.T) {
	t.Parallel()
	m, _ := setup(t, nil)
	begun, left := make(chan struct{}), make(chan struct{})
	h := &counted{handle: func(w http.ResponseWriter, r *http.Request) {
		close(begun)
		<-left
		if r.Context().Err() != nil {
			t.Error("the handler was told to stop")
		}
		_, _ = w.Write([]byte("done"))
	}}
	ctx, leave := context.WithCancel(context.Background())
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		post(m.Wrap(h), "/orders", "x", func(r *http.Request) { *r = *r.WithContext(ctx) })
	}()
	receive(t, begun)
	leave()
	close(left)
	receive(t, finished)
	w := post(m.Wrap(h), "/orders", "x")
	wantReplay(t, w, true)
	if w.Body.String() != "done" {
		t.Errorf("%d %s", w.Code, w.Body)
	}
	wantRuns(t, h, 1)
}

// A client that has left before anything began ends the question.
func TestClientThatLeftBefore(t *testing.T) {
	t.Parallel()
	m, _ := setup(t, nil)
	h := created()
	ctx, leave := context.WithCancel(context.Background())
	leave()
	gone := func(r *http.Request) { *r = *r.WithContext(ctx) }
	wantProblem(t, post(m.Wrap(h), "/orders", "x", gone), &unavailable)
	wantRuns(t, h, 0)
	wantStatus(t, post(m.Wrap(h), "/orders", "x"), http.StatusCreated)
	// And between the grant and the handler's first line.
	between := over(t, backendFunc(func(ctx context.Context, _ warifu.Event, handler warifu.Handler) (warifu.Result, error) {
		<-ctx.Done()
		_, err := handler(context.WithoutCancel(ctx), warifu.Grant{})
		if !warifu.IsRetryable(err) {
			t.Errorf("%v: the key is not given back", err)
		}
		return warifu.Result{}, err
	}), nil)
	wantProblem(t, post(between.Wrap(h), "/orders/2", "x", gone), &unavailable)
	wantRuns(t, h, 1)
}

// The server's own deadline ends a handler; one that then says nothing has not
// succeeded, though net/http would say 200 for it.
func TestDeadlineIsKept(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var handled error
		m := over(t, backendFunc(func(ctx context.Context, _ warifu.Event, handler warifu.Handler) (warifu.Result, error) {
			_, handled = handler(ctx, warifu.Grant{})
			return warifu.Result{}, handled
		}), nil)
		h := &counted{handle: func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }}
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		w := post(m.Wrap(h), "/orders", "x", func(r *http.Request) { *r = *r.WithContext(ctx) })
		wantProblem(t, w, &outcomeUnknown)
		if !errors.Is(handled, errOutcomeUnknown) {
			t.Errorf("%v, want the key left", handled)
		}
	})
}

// Complaint 23: what becomes of a request while nobody can be asked is the
// consumer's policy, and said.
func TestFailsOpenOrClosed(t *testing.T) {
	t.Parallel()
	for _, open := range []bool{false, true} {
		t.Run(fmt.Sprintf("open %t", open), func(t *testing.T) {
			t.Parallel()
			m, srv := setup(t, nil, warifutest.Policy{FailOpen: open})
			srv.Clock.Set(time.Now()) // the journal's times are the client's
			h := created()
			if w := post(m.Wrap(h), "/orders", "x"); w.Header().Get(headerExpires) == "" { // also learns the policy
				t.Errorf("%v", w.Header())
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
				t.Error("says that it is remembered")
			}
			wantReplay(t, post(m.Wrap(h), "/orders/2", "x"), true) // the client remembers it by itself
			wantRuns(t, h, 2)
		})
	}
}

func TestFaultsOfAConfigAreReportedTogether(t *testing.T) {
	t.Parallel()
	_, err := New(Config{
		Consumer: "a b", Key: JSONPointer("id"), Methods: []string{"post"}, Fingerprint: JSONContent(nil).named("x"),
		Wait: time.Minute, Lease: time.Millisecond, RequestBytesMax: -1, ResponseBytesMax: 1 << 20, ServerErrors: 9,
		AllowHeaders: []string{"set-cookie"}, DenyHeaders: []string{"a:b"}, ProblemBase: "a b",
	})
	if err == nil {
		t.Fatal("taken")
	}
	for _, want := range []string{
		"Backend", "Consumer", "Principal", "Key", "Methods", "Fingerprint", "Wait", "Lease", "RequestBytesMax",
		"ResponseBytesMax", "ServerErrors", "AllowHeaders: set-cookie", `"a:b"`, "ProblemBase",
	} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%q does not name %s", err, want)
		}
	}
	for _, k := range []Extractor{Header("a b"), JSONPointer("/~2"), Composite(), Composite(Header("")), ExtractFunc(nil)} {
		if k.check() == nil {
			t.Errorf("%+v is taken", k)
		}
	}
}

func (f Fingerprint) named(scheme string) Fingerprint { f.Scheme = scheme; return f }
