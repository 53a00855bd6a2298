package idemhttp

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
	"github.com/warifu/warifu/server/tenant"
)

// Complaints 26 and 19: what is temporary is not replayed for ever, and what is
// final is.
func TestStatusPolicy(t *testing.T) {
	t.Parallel()
	srv := warifutest.NewServer(t)
	client := srv.Client()
	const runs, replays, inFlight409 = "runs again", "is replayed", "is in flight"
	for _, c := range []struct {
		status int
		policy ServerErrors
		then   string
	}{
		{200, DefaultServerErrors, replays},
		{204, DefaultServerErrors, replays},
		{303, DefaultServerErrors, replays},
		{400, DefaultServerErrors, replays},
		{402, DefaultServerErrors, replays},
		{404, DefaultServerErrors, replays},
		{422, DefaultServerErrors, replays},
		{401, DefaultServerErrors, runs},
		{403, DefaultServerErrors, runs},
		{409, DefaultServerErrors, runs},
		{429, DefaultServerErrors, runs},
		{401, ReplayServerErrors, runs},
		{500, DefaultServerErrors, inFlight409},
		{503, LeaveServerErrors, inFlight409},
		{500, ReleaseServerErrors, runs},
		{503, ReleaseServerErrors, runs},
		{500, ReplayServerErrors, replays},
		{599, ReplayServerErrors, replays},
	} {
		t.Run(fmt.Sprintf("%d %s", c.status, c.policy), func(t *testing.T) {
			t.Parallel()
			m := over(t, client, func(cfg *Config) { cfg.ServerErrors = c.policy })
			path := fmt.Sprintf("/%d/%s", c.status, c.policy)
			h := &counted{handle: func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(c.status) }}
			first := post(m.Wrap(h), path, "x")
			wantStatus(t, first, c.status)
			if (first.Header().Get(headerExpires) != "") != (c.then == replays) {
				t.Errorf("expires %q", first.Header().Get(headerExpires))
			}
			again := post(m.Wrap(h), path, "x")
			switch c.then {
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

// The outcome in the books is what the status says.
func TestOutcomes(t *testing.T) {
	t.Parallel()
	m, srv := setup(t, nil)
	for status, want := range map[int]warifu.Outcome{200: warifu.Succeeded, 302: warifu.Succeeded, 422: warifu.Rejected} {
		path := fmt.Sprintf("/orders/%d", status)
		post(m.Wrap(answers(status, "text")), path, "x")
		// Complaint 10: an event is found by the key that a client reports.
		r, err := srv.Client().Lookup(t.Context(), consumer, EventID("acme", http.MethodPost, path, "k1"))
		if err != nil || r.Stored.Outcome != want || string(r.Stored.Body) != "text" {
			t.Errorf("%d: %+v, %v", status, r, err)
		}
	}
}

func TestRelease(t *testing.T) {
	t.Parallel()
	m, _ := setup(t, nil)
	h := &counted{handle: func(w http.ResponseWriter, r *http.Request) {
		if g, ok := Grant(r.Context()); !ok || g.Fence == 0 || !Release(r.Context()) {
			t.Error("there is no grant")
		}
		w.WriteHeader(http.StatusUnprocessableEntity)
	}}
	for range 2 {
		w := post(m.Wrap(h), "/orders", "x")
		wantStatus(t, w, http.StatusUnprocessableEntity)
		if w.Header().Get(headerExpires) != "" {
			t.Error("says that it is remembered")
		}
	}
	wantRuns(t, h, 2)
	if _, ok := Grant(t.Context()); ok || Release(t.Context()) || Fail(t.Context(), errors.New("x")) {
		t.Error("another context is taken for a request's")
	}
}

func TestFail(t *testing.T) {
	t.Parallel()
	m, _ := setup(t, nil)
	failing := func(status int) *counted {
		return &counted{handle: func(w http.ResponseWriter, r *http.Request) {
			Fail(r.Context(), errors.New("lost the database"))
			w.WriteHeader(status)
		}}
	}
	wantStatus(t, post(m.Wrap(failing(404)), "/orders", "x"), 404)
	wantProblem(t, post(m.Wrap(created()), "/orders", "x"), &inFlight)
	// No success is told that is not stored.
	wantProblem(t, post(m.Wrap(failing(200)), "/orders/2", "x"), &outcomeUnknown)
}

func TestRefusals(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		err  error
		want *problem
	}{
		{warifu.ErrInProgress, &inFlight},
		{warifu.ErrMismatch, &keyReused},
		{warifu.ErrInDoubt, &inDoubt},
		{warifu.ErrTooOld, &tooOld},
		{warifu.ErrUnavailable, &unavailable}, // complaint 23: closed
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
		m := over(t, backendFunc(func(_ context.Context, _ warifu.Event, _ warifu.Handler) (warifu.Result, error) {
			return warifu.Result{}, fmt.Errorf("secret: %w", c.err)
		}), nil)
		h := created()
		w := post(m.Wrap(h), "/orders", "x")
		wantProblem(t, w, c.want)
		wantRuns(t, h, 0)
		if strings.Contains(w.Body.String(), "secret") {
			t.Errorf("tells the client %s", w.Body)
		}
	}
	if p, after := problemForError(&warifu.Error{RetryAfter: 1500 * time.Millisecond}); p != &unavailable || ceilSeconds(after) != "2" {
		t.Errorf("%v after %s", p, after)
	}
}

// Whoever has seen a whole response has seen one that is stored.
func TestNoSuccessThatIsNotStored(t *testing.T) {
	t.Parallel()
	for _, err := range []error{warifu.ErrUnavailable, warifu.ErrStale, warifu.ErrResultConflict, errors.New("commit failed")} {
		for _, status := range []int{200, 404} {
			m := over(t, lost(err), nil)
			h := &counted{handle: func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("X-Order", "1042")
				w.Header().Set("Set-Cookie", "a=b")
				w.WriteHeader(status)
			}}
			if status == 404 { // a refusal that was stored matches ErrRejected alone
				m = over(t, backendFunc(func(ctx context.Context, _ warifu.Event, handler warifu.Handler) (warifu.Result, error) {
					_, _ = handler(ctx, warifu.Grant{})
					return warifu.Result{Applied: true}, err
				}), nil)
			}
			w := post(m.Wrap(h), "/orders", "x")
			wantProblem(t, w, &outcomeUnknown)
			if w.Header().Get("X-Order") != "" || w.Header().Get("Set-Cookie") != "" {
				t.Errorf("%v: the handler's headers: %v", err, w.Header())
			}
		}
	}
	// What is not to be stored is sent whatever becomes of its key.
	m := over(t, lost(warifu.ErrUnavailable), nil)
	wantStatus(t, post(m.Wrap(answers(500, "boom")), "/orders", "x"), 500)
	wantStatus(t, post(m.Wrap(answers(429, "slow")), "/orders", "x"), 429)
}

// A server that cannot be asked is 503, and never a run.
func TestFailsClosed(t *testing.T) {
	t.Parallel()
	apiKey, _ := tenant.NewKey("test")
	client, err := warifu.New("http://127.0.0.1:1", warifu.WithAPIKey(apiKey), warifu.WithRetry(warifu.RetryPolicy{Tries: 1}))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = client.Close() }()
	h := created()
	w := post(over(t, client, nil).Wrap(h), "/orders", "x")
	wantProblem(t, w, &unavailable)
	wantRuns(t, h, 0)
}

// Every problem has its heading in PROBLEMS.md, with its status, and no heading is
// of none.
func TestProblemsAreDescribed(t *testing.T) {
	t.Parallel()
	problems := []*problem{
		&keyMissing, &keyInvalid, &bodyInvalid, &bodyTooLarge, &callerUnknown, &tokenInvalid, &keyReused, &inFlight,
		&inDoubt, &tooOld, &responseGone, &outcomeUnknown, &unavailable, &internal, &rpcUnsupported,
	}
	source, err := os.ReadFile("problem.go")
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(source), "problem{slug:"); n != len(problems) {
		t.Errorf("%d problems, and %d in this test", n, len(problems))
	}
	page, err := os.ReadFile("PROBLEMS.md")
	if err != nil {
		t.Fatal(err)
	}
	headings := regexp.MustCompile(`(?m)^## (\S+)\n\n(\d+)`).FindAllStringSubmatch(string(page), -1)
	described := map[string]string{}
	for _, h := range headings {
		described[h[1]] = h[2]
	}
	for _, p := range problems {
		if described[p.slug] != fmt.Sprint(p.status) {
			t.Errorf("%s: described with status %q, is %d", p.slug, described[p.slug], p.status)
		}
		if p.stripeType == "" || p.stripeCode == "" || p.title == "" {
			t.Errorf("%s: incomplete", p.slug)
		}
	}
	if len(described) != len(problems) {
		t.Errorf("%d headings, %d problems", len(described), len(problems))
	}
}
