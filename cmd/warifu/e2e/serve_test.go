package e2e

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// newKey returns an API key, and the ID and hash that declare it in a configuration file.
func (f *workDir) newKey() (key, id, sum string) {
	f.t.Helper()
	var created struct{ Key, ID, SecretSHA256 string }
	if err := json.Unmarshal([]byte(f.warifu("keys", "new", "-o", "json").Stdout), &created); err != nil {
		f.t.Fatal(err)
	}
	return created.Key, created.ID, created.SecretSHA256
}

// serve starts `warifu serve` with two tenants and waits until it is ready.
func (f *workDir) serve(args ...string) *process {
	f.t.Helper()
	return f.serveConfigured(f.writeServeConfig(), args...)
}

// writeServeConfig writes warifu.yaml with two tenants and returns a key of the first.
func (f *workDir) writeServeConfig() string {
	f.t.Helper()
	key, id, sum := f.newKey()
	_, otherID, otherSum := f.newKey()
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

// serveConfigured starts a server with the existing warifu.yaml, and returns when it is ready.
func (f *workDir) serveConfigured(key string, args ...string) *process {
	f.t.Helper()
	p := f.start(f.serveArgs(args...)...)
	p.key = key
	p.url = "http://" + mustMatch(f.t, `"msg":"ready","listen":"([^"]+)"`, p.awaitText(p.Stderr, `"msg":"ready"`))
	return p
}

func (f *workDir) serveArgs(args ...string) []string {
	return append([]string{"serve", "--config", f.path("warifu.yaml"), "--log-format", "json", "--log-level", "info"}, args...)
}

// metrics returns a page of the metrics listener.
func (p *process) metrics(path string) string {
	p.t.Helper()
	address := mustMatch(p.t, `"msg":"metrics","listen":"([^"]+)"`, p.Stderr())
	status, text := p.httpGet("http://" + address + path)
	if status != http.StatusOK {
		p.t.Fatalf("%s: status %d, want 200", path, status)
	}
	return text
}

// httpGet returns the status and the whole body.
func (p *process) httpGet(url string) (status int, text string) {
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

func TestServeEnforcesTheTenantsOfItsConfigFile(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	p := f.serve("--drain-delay", "0s")
	if got := p.call("Claim", claimRequest("inventory", "e", 1)); got.Decision != "DECISION_GRANTED" {
		t.Errorf("claim for a declared consumer = %+v, want a grant", got)
	}
	if got := p.call("Claim", claimRequest("undeclared", "e", 1)); got.Code != "not_found" {
		t.Errorf("claim for an undeclared consumer of a strict tenant = %+v, want not_found", got)
	}
	f.setenv("WARIFU_URL="+p.url, "WARIFU_API_KEY="+p.key)
	f.warifu("claims", "list", "-o", "yaml").Want(t, 0, "eventId: e", "")
	p.MustSignal(t, syscall.SIGTERM)
	if code := p.wait(); code != 0 {
		t.Fatalf("exit code after SIGTERM = %d, want 0: %s", code, p.Stderr())
	}
}

func TestServeStaysUpButUnreadyWhileDraining(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	p := f.serve("--drain-delay", "5m")
	p.MustSignal(t, syscall.SIGTERM)
	poll.Eventually(t, "it is not ready", func() bool {
		status, _ := p.httpGet(p.url + "/readyz") // fails if it stops serving before the delay is over
		return status == http.StatusServiceUnavailable
	})
	if got := p.call("Claim", claimRequest("inventory", "late", 1)); got.Decision != "DECISION_GRANTED" {
		t.Fatalf("claim while draining = %+v, want a grant", got)
	}
	p.MustSignal(t, syscall.SIGTERM)
	if code, want := p.wait(), exit.Signalled+int(syscall.SIGTERM); code != want {
		t.Fatalf("second signal: exit code %d, want %d", code, want)
	}
}

// The second claim long-polls for up to 30 s, while the first attempt holds the lease.
func TestShutdownRespondsToWaitingClaimsPromptly(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	p := f.serve("--drain-delay", "0s", "--shutdown-timeout", "20s") // less than the wait, so a call that is waited for is cut off
	p.call("Claim", claimRequest("inventory", "busy", 1))
	waiting := claimRequest("inventory", "busy", 2)
	waiting["wait"] = "30s"
	waited := make(chan claimResponse, 1)
	go func() { waited <- p.call("Claim", waiting) }()
	poll.Eventually(t, "the call waits", func() bool { return strings.Contains(p.metrics("/metrics"), "\nwarifu_waiters 1\n") })
	p.MustSignal(t, syscall.SIGTERM)
	if code := p.wait(); code != 0 {
		t.Fatalf("exit code after SIGTERM = %d, want 0: %s", code, p.Stderr())
	}
	if got := <-waited; got.Decision != "DECISION_IN_PROGRESS" && got.Code != "unavailable" {
		t.Errorf("waiting claim = %+v, want IN_PROGRESS or unavailable", got)
	}
	if strings.Contains(p.Stderr(), "shutdown timed out") {
		t.Errorf("shutdown timed out, want it not to wait for the claim: %s", p.Stderr())
	}
}

func TestServeHasMetricsAndProfilesOnlyOnTheMetricsPort(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	p := f.serve()
	p.call("Claim", claimRequest("inventory", "e", 1))
	for path, want := range map[string]string{
		"/metrics":      `warifu_claims_total{consumer="declared",decision="granted",on_lease_loss="regrant"} 1`,
		"/debug/pprof/": "goroutine",
	} {
		if got := p.metrics(path); !strings.Contains(got, want) {
			t.Errorf("%s lacks %q:\n%s", path, want, got)
		}
		if status, _ := p.httpGet(p.url + path); status != http.StatusNotFound {
			t.Errorf("%s on the API listener: status %d, want 404", path, status)
		}
	}
}

// `warifu dev` does fall back to the API listener.
func TestDisabledMetricsAreNotServedOnTheAPIPort(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	p := f.serve("--metrics-listen", "")
	if status, _ := p.httpGet(p.url + "/metrics"); status != http.StatusNotFound {
		t.Errorf("/metrics on the API listener: status %d, want 404", status)
	}
}
