package proxy

import (
	"cmp"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

func TestChromiumReadsErrorsAndReplays(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs Chromium; run `make test-integration`")
	}
	mux := http.NewServeMux()
	page := httptest.NewServer(mux)
	t.Cleanup(page.Close)
	app := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/crash" {
			w.Header().Set("X-Order", "1")
			respondOK(w, r)
		} else if !idemhttp.Fail(r.Context(), io.ErrUnexpectedEOF) {
			panic(http.ErrAbortHandler)
		}
	})
	cors := func(next http.Handler) http.Handler { return allowOrigin(page.URL, next) }
	idempotent := func(option func(http.Handler) http.Handler, next http.Handler) http.Handler {
		m, err := idemhttp.New(idemhttp.Config{
			Backend: warifutest.NewServer(t).Client(), Consumer: "orders", CORS: option,
			Principal: func(*http.Request) (string, error) { return "alice", nil },
		})
		must(t, err)
		return m.Wrap(next)
	}
	// The page calls the proxy and three orders of CORS and idempotency middleware. It also calls a proxy
	// whose service does not allow its origin ("blocked"), and the first proxy after its service has stopped.
	proxy := newProxyFixture(t, fixtureOptions{freshConnections: true}, allowOrigin(page.URL, app))
	query := url.Values{"api": {proxy.url}, "closed": {newProxyFixture(t, fixtureOptions{}, allowOrigin(shopOrigin, app)).url}}
	for _, h := range []http.Handler{cors(idempotent(nil, app)), idempotent(nil, cors(app)), idempotent(cors, cors(app))} {
		server := httptest.NewServer(h)
		t.Cleanup(server.Close)
		query.Add("api", server.URL)
	}
	report := make(chan string, 1)
	mux.Handle("/", http.FileServer(http.Dir("testdata")))
	mux.HandleFunc("/stop-service", func(http.ResponseWriter, *http.Request) { proxy.upstream.Close() })
	mux.HandleFunc("/report", func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		report <- string(body)
	})

	// testdata/cors.html sends five requests to each API: a first one, a replay, a reused key, a crash
	// and its retry. It reports each status and the headers that CORS let it read.
	const perAPI = `200 ok X-Order Idempotency-Event-Id
200 ok X-Order Idempotent-Replayed Idempotency-Event-Id
422 key-reused Idempotency-Event-Id
503 outcome-unknown Idempotency-Event-Id Retry-After
409 in-flight Idempotency-Event-Id Retry-After
`
	want := strings.Repeat(perAPI, len(query["api"])) + "blocked\n502 upstream-unreachable Idempotency-Event-Id Retry-After"
	if got := browse(t, page.URL+"/cors.html?"+query.Encode(), report); got != want {
		t.Errorf("the page read\n%s\nwant\n%s", got, want)
	}
}

// browse keeps a page open in Chromium until its report arrives.
func browse(t *testing.T, address string, report <-chan string) string {
	t.Helper()
	program := cmp.Or(os.Getenv("WARIFU_CHROMIUM"), "/usr/lib/chromium/chromium-headless-shell")
	browser := subprocess.MustStart(t, subprocess.Command(program,
		"--headless", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--disable-background-networking", "--no-proxy-server",
		"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--user-data-dir="+t.TempDir(), address))
	browser.MustAwait(t, "to send the page's report", func() bool { return len(report) > 0 })
	browser.Kill()
	return <-report
}
