package e2e

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/internal/poll"
)

// keyLines makes an API key and its lines of configuration.
func (f *folder) keyLines() (key, id, sum string) {
	f.t.Helper()
	var made struct{ Key, ID, SecretSHA256 string }
	if err := json.Unmarshal([]byte(f.warifu("keys", "new", "-o", "json").Stdout), &made); err != nil {
		f.t.Fatal(err)
	}
	return made.Key, made.ID, made.SecretSHA256
}

// serve starts `warifu serve` with two tenants and waits until it is ready.
func (f *folder) serve(args ...string) *process {
	f.t.Helper()
	return f.serveAgain(f.configure(), args...)
}

// configure writes warifu.yaml with two tenants and returns a key of the first.
func (f *folder) configure() string {
	f.t.Helper()
	key, id, sum := f.keyLines()
	_, otherID, otherSum := f.keyLines()
	f.write("warifu.yaml", `
listen: 127.0.0.1:0
metrics_listen: 127.0.0.1:0
tenants:
  - id: 7
    name: shop
    strict: true
    keys: [{id: "`+id+`", secret_sha256: "`+sum+`"}]
    consumers:
      - name: inventory
        redelivery_window: 4h
      - name: payments
        redelivery_window: 7d
        on_lease_loss: HOLD
  - id: 8
    name: other
    keys: [{id: "`+otherID+`", secret_sha256: "`+otherSum+`", revoked: true}]
`)
	return key
}

// serveAgain starts a server with the configuration of serve, and returns when
// it is ready.
func (f *folder) serveAgain(key string, args ...string) *process {
	f.t.Helper()
	p := f.start(f.serveArgs(args...)...)
	p.key = key
	p.url = "http://" + match(f.t, `"msg":"ready","listen":"([^"]+)"`, p.awaitText(p.Stderr, `"msg":"ready"`))
	return p
}

func (f *folder) serveArgs(args ...string) []string {
	return append([]string{"serve", "--config", f.path("warifu.yaml"), "--log-format", "json", "--log-level", "info"}, args...)
}

// metrics returns a page of the metrics listener.
func (p *process) metrics(path string) string {
	p.t.Helper()
	address := match(p.t, `"msg":"metrics","listen":"([^"]+)"`, p.Stderr())
	status, text := p.page("http://" + address + path)
	if status != http.StatusOK {
		p.t.Fatalf("%s: status %d", path, status)
	}
	return text
}

// page returns a whole page, however long.
func (p *process) page(url string) (status int, text string) {
	p.t.Helper()
	req, err := http.NewRequestWithContext(p.t.Context(), http.MethodGet, url, nil)
	if err != nil {
		p.t.Fatal(err)
	}
	req.Close = true
	reply, err := http.DefaultClient.Do(req)
	if err != nil {
		p.t.Fatal(err)
	}
	defer reply.Body.Close() //nolint:errcheck // it has been read by then
	body, err := io.ReadAll(reply.Body)
	if err != nil {
		p.t.Fatalf("%s: %v", url, err)
	}
	return reply.StatusCode, string(body)
}

func TestServeTenants(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	p := f.serve("--drain-delay", "0s")
	if got := p.call("Claim", claimOf("inventory", "e", 1)); got.Decision != "DECISION_GRANTED" {
		t.Errorf("declared consumer: %+v", got)
	}
	if got := p.call("Claim", claimOf("undeclared", "e", 1)); got.Code != "not_found" {
		t.Errorf("undeclared consumer of a strict tenant: %+v", got)
	}
	f.setenv("WARIFU_URL="+p.url, "WARIFU_API_KEY="+p.key)
	f.warifu("claims", "list", "-o", "yaml").Want(t, 0, "eventId: e", "")
	p.MustSignal(t, syscall.SIGTERM)
	if code := p.wait(); code != 0 {
		t.Fatalf("exit code %d: %s", code, p.Stderr())
	}
}

// TestServeDrains: readiness ends first, while calls are still answered.
func TestServeDrains(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	p := f.serve("--drain-delay", "5m")
	p.MustSignal(t, syscall.SIGTERM)
	poll.Eventually(t, "it is not ready", func() bool {
		status, _ := p.page(p.url + "/readyz") // fails if it stops serving before the delay is over
		return status == http.StatusServiceUnavailable
	})
	if got := p.call("Claim", claimOf("inventory", "late", 1)); got.Decision != "DECISION_GRANTED" {
		t.Fatalf("a claim while draining: %+v", got)
	}
	p.MustSignal(t, syscall.SIGTERM)
	if code, want := p.wait(), exit.Signalled+int(syscall.SIGTERM); code != want {
		t.Fatalf("second signal: exit code %d, want %d", code, want)
	}
}

// TestServeEndsLongPolls: a call that waits for another attempt does not hold
// up the end, and is answered.
func TestServeEndsLongPolls(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	p := f.serve("--drain-delay", "0s", "--shutdown-timeout", "20s") // less than the wait, so a call that is waited for is cut off
	p.call("Claim", claimOf("inventory", "busy", 1))
	waiting := claimOf("inventory", "busy", 2)
	waiting["wait"] = "30s"
	waited := make(chan answer, 1)
	go func() { waited <- p.call("Claim", waiting) }()
	poll.Eventually(t, "the call waits", func() bool { return strings.Contains(p.metrics("/metrics"), "\nwarifu_waiters 1\n") })
	p.MustSignal(t, syscall.SIGTERM)
	if code := p.wait(); code != 0 {
		t.Fatalf("exit code %d: %s", code, p.Stderr())
	}
	if got := <-waited; got.Decision != "DECISION_IN_PROGRESS" && got.Code != "unavailable" {
		t.Errorf("the waiting call was answered %+v", got)
	}
	if strings.Contains(p.Stderr(), "shutdown timed out") {
		t.Errorf("calls were cut off: %s", p.Stderr())
	}
}

func TestServeMetricsAndProfiles(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	p := f.serve()
	p.call("Claim", claimOf("inventory", "e", 1))
	for path, want := range map[string]string{
		"/metrics":      `warifu_claims_total{consumer="declared",decision="granted",on_lease_loss="regrant"} 1`,
		"/debug/pprof/": "goroutine",
	} {
		if got := p.metrics(path); !strings.Contains(got, want) {
			t.Errorf("%s: without %q:\n%s", path, want, got)
		}
		if status, _ := p.page(p.url + path); status != http.StatusNotFound {
			t.Errorf("%s of the API's listener: %d", path, status)
		}
	}
}

// TestServeShowsNoMetrics: those that are off are not on the API's listener either,
// as they are with 'warifu dev'.
func TestServeShowsNoMetrics(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	p := f.serve("--metrics-listen", "")
	if status, _ := p.page(p.url + "/metrics"); status != http.StatusNotFound {
		t.Errorf("/metrics of the API's listener: %d", status)
	}
}
