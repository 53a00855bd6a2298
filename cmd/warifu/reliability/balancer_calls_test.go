package reliability_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"github.com/warifu/warifu/sdk/go/shared/poll"
)

const claimServicePath = "/warifu.v1.ClaimService/"

// httpCall posts a JSON body, or sends a GET if there is none. The status is 0 after a network error.
func httpCall(t *testing.T, client *http.Client, url, body string) (status int, text string) {
	t.Helper()
	method := http.MethodPost
	if body == "" {
		method = http.MethodGet
	}
	request, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
	noError(t, err)
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Connect-Protocol-Version", "1")
	request.Header.Set("Origin", request.URL.Scheme+"://"+request.URL.Host)
	response, err := client.Do(request)
	if err != nil {
		return 0, err.Error()
	}
	got, err := io.ReadAll(response.Body)
	noError(t, err)
	noError(t, response.Body.Close())
	return response.StatusCode, string(got)
}

func TestBalancerPassesEveryKindOfCall(t *testing.T) {
	eachBalancer(t, func(t *testing.T, start startBalancer) { //nolint:thelper // a subtest
		h := newHost(t)
		h.set("console", "true")
		h.set("max_connection_age", "1s")
		var admin struct{ Key string }
		newTerminal(t, currentProgram).runJSON(&admin, "keys", "bootstrap", "--data", h.dataDir())
		b := start(t, []string{freeAddress(t), strings.TrimPrefix(h.start().url, "http://")}) // the first is down
		expect := func(client *http.Client, path, body string, wantStatus int, want string) {
			t.Helper()
			if status, text := httpCall(t, client, b.tlsURL+path, body); status != wantStatus || !strings.Contains(text, want) {
				t.Errorf("%s: %d %.300s; want %d with %s", path, status, text, wantStatus, want)
			}
		}
		worker := &http.Client{Transport: bearerTransport{h.key, b.tlsClient.Transport}}
		claim := func(event, more string) string {
			return fmt.Sprintf(`{"consumer":%q,"eventId":%q,"attemptId":%q,%s}`, regrantConsumer, event, uuid.New().String(), more)
		}

		// A long poll works: the second claim waits for longer than nginx's timeout for other calls,
		// and than the connection's maximum age.
		expect(worker, claimServicePath+"Claim", claim("held", `"lease":"120s"`), http.StatusOK, "GRANTED")
		expect(worker, claimServicePath+"Claim", claim("held", fmt.Sprintf(`"wait":"%ds"`, min(soakScaled(5), 30))), http.StatusOK, "IN_PROGRESS")

		// Large bodies pass, and the server itself rejects a batch above its size limit.
		batch := func(size int) string {
			items := make([]string, size)
			for i := range items {
				items[i] = claim(fmt.Sprint(i), `"record":{"outcome":"OUTCOME_SUCCEEDED","result":"`+strings.Repeat("A", 32<<10)+`"}`)
			}
			return `{"items":[` + strings.Join(items, ",") + `]}`
		}
		expect(worker, claimServicePath+"BatchClaim", batch(31), http.StatusOK, "GRANTED") // just under 1 MiB
		expect(worker, claimServicePath+"BatchClaim", batch(31), http.StatusOK, "DUPLICATE")
		expect(worker, claimServicePath+"BatchClaim", batch(32), http.StatusBadRequest, "REASON_INVALID_FIELD")

		// The admin API and the web console, with its session cookie, work too.
		const platform = "/warifu.v1.PlatformAdminService/"
		expect(&http.Client{Transport: bearerTransport{admin.Key, b.tlsClient.Transport}}, platform+"CreateTenant", `{"name":"billing","change":{"reason":"test"}}`, http.StatusOK, "billing")

		jar, err := cookiejar.New(nil)
		noError(t, err)
		browser := &http.Client{Transport: b.tlsClient.Transport, Jar: jar}
		expect(browser, "/console/", "", http.StatusOK, "<html")
		expect(browser, "/console/session", fmt.Sprintf(`{"key":%q}`, admin.Key), http.StatusOK, "platform")
		expect(browser, "/console/api"+platform+"ListTenants", "{}", http.StatusOK, "billing")
	})
}

type fakeHealth struct{ draining, storeDown atomic.Bool }

// fakeBackend serves /readyz like a server, and calls with a handler.
func fakeBackend(t *testing.T, health *fakeHealth, handler func(ctx context.Context, body string)) string {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, err := io.ReadAll(r.Body); err == nil && r.URL.Path != "/readyz" {
			handler(r.Context(), string(body))
		} else if health.draining.Load() || health.storeDown.Load() && r.URL.Query().Has("strict") {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

// A second server could answer "not applied" to a call that the first one applied. Here every
// server fails in turn, which must not stop the balancer from using them either.
func TestBalancerNeverResendsACall(t *testing.T) {
	eachBalancer(t, func(t *testing.T, start startBalancer) { //nolint:thelper // a subtest
		var received atomic.Int64
		crashOnce := func(_ context.Context, body string) {
			if body == "crash" && received.Add(1) == 1 {
				panic(http.ErrAbortHandler)
			}
		}
		b := start(t, []string{fakeBackend(t, &fakeHealth{}, crashOnce), fakeBackend(t, &fakeHealth{}, crashOnce)})
		for _, method := range []string{"Claim", "BatchClaim", "Complete", "Reconcile"} {
			url := b.tlsURL + claimServicePath + method
			for range 4 { // balancers retry more readily on a reused connection
				if status, text := httpCall(t, b.tlsClient, url, "{}"); status != http.StatusOK {
					t.Fatalf("%s: status %d %s, want 200", method, status, text)
				}
			}
			httpCall(t, b.tlsClient, url, "crash")
			if n := received.Swap(0); n != 1 {
				t.Errorf("%s reached the servers %d times, want 1", method, n)
			}
		}
	})
}

// After a rolling restart nginx counts every server as down. It then prefers the one with the fewest
// connections, even if that one is frozen. A renewal must get through while its lease lasts.
func TestBalancerLeavesAFrozenServerAfterAllHaveFailed(t *testing.T) {
	t.Parallel()
	var frozen, holding atomic.Bool
	release := make(chan struct{})
	backend := func(blocks func(body string) bool) string {
		return fakeBackend(t, &fakeHealth{}, func(_ context.Context, body string) {
			if body == "crash" {
				panic(http.ErrAbortHandler)
			}
			if blocks(body) {
				<-release
			}
		})
	}
	b := startNginx(t, []string{
		backend(func(string) bool { return frozen.Load() }),
		backend(func(body string) bool { return body == "stream" && !holding.Swap(true) }),
	})
	var stream sync.WaitGroup
	defer stream.Wait()
	defer close(release)
	// Make both servers fail, keep a long call open on the second, and freeze the first.
	url := b.tlsURL + claimServicePath
	for range 2 {
		httpCall(t, b.tlsClient, url+"Claim", "crash")
	}
	stream.Go(func() {
		for try := 0; try < 10 && !holding.Load(); try++ {
			httpCall(t, b.tlsClient, url+"Claim", "stream")
		}
	})
	poll.Eventually(t, "the healthy server has a long call", holding.Load)
	frozen.Store(true)
	const tries = 5 // of 4 s each, in the 20 s that a default lease has left at its first renewal
	for range tries {
		if status, _ := httpCall(t, b.tlsClient, url+"Extend", "{}"); status == http.StatusOK {
			return
		}
	}
	t.Errorf("%d calls in a row went to the frozen server", tries)
}

func TestBalancerCancelsTheCallWhenItsClientDisconnects(t *testing.T) {
	eachBalancer(t, func(t *testing.T, start startBalancer) { //nolint:thelper // a subtest
		clientCtx, disconnect := context.WithCancel(t.Context())
		defer disconnect()
		var ended atomic.Bool
		backend := fakeBackend(t, &fakeHealth{}, func(ctx context.Context, _ string) {
			disconnect()
			<-ctx.Done()
			ended.Store(true)
		})
		var edits []string // so that no timeout ends the wait; Traefik and Caddy have none
		if name := path.Base(t.Name()); name == "haproxy" || name == "nginx" {
			edits = []string{" 45s", " 1h"}
		}
		b := start(t, []string{backend}, edits...)
		request, err := http.NewRequestWithContext(clientCtx, http.MethodPost, b.tlsURL+claimServicePath+"Claim", strings.NewReader("{}"))
		noError(t, err)
		if response, err := b.tlsClient.Do(request); err == nil {
			noError(t, response.Body.Close())
		}
		poll.Eventually(t, "the server sees that the client left", ended.Load)
	})
}

func TestBalancerLetsADrainingServerFinish(t *testing.T) {
	t.Parallel()
	var health fakeHealth
	b := startHAProxy(t, []string{fakeBackend(t, &health, func(context.Context, string) {
		if !health.draining.Swap(true) {
			time.Sleep(3 * time.Second) // more failed checks than it takes to mark a server as down
		}
	})})
	url := b.tlsURL + claimServicePath + "Claim"
	if status, text := httpCall(t, b.tlsClient, url, "{}"); status != http.StatusOK {
		t.Errorf("the call in flight got %d %s, want 200", status, text)
	}
	poll.Eventually(t, "the server gets no new calls", func() bool {
		status, _ := httpCall(t, b.tlsClient, url, "{}")
		return status == http.StatusServiceUnavailable
	})
}

// HAProxy avoids a server whose database is down, unless that is true of all of them.
func TestBalancerPrefersServersWithADatabase(t *testing.T) {
	t.Parallel()
	var (
		health [2]fakeHealth
		calls  [2]atomic.Int64
	)
	b := startHAProxy(t, []string{
		fakeBackend(t, &health[0], func(context.Context, string) { calls[0].Add(1) }),
		fakeBackend(t, &health[1], func(context.Context, string) { calls[1].Add(1) }),
	})
	// First only server 1 loses its database, and then server 2 as well.
	for i, wantFirstUsed := range []bool{false, true} {
		health[i].storeDown.Store(true)
		poll.Eventually(t, "the check fails", func() bool { return strings.Contains(b.Output(), fmt.Sprintf("servers/warifu%d is stopping", i+1)) })
		for range 10 {
			httpCall(t, b.tlsClient, b.tlsURL+claimServicePath+"Claim", "{}")
		}
		if first, second := calls[0].Swap(0), calls[1].Swap(0); first+second != 10 || first > 0 != wantFirstUsed {
			t.Errorf("%d servers without a database: calls = %d and %d, want 10 in all, with the first server used = %v", i+1, first, second, wantFirstUsed)
		}
	}
}
