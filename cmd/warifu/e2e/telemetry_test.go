package e2e

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
)

// collector takes spans as they come over the network.
type collector struct {
	mu   sync.Mutex
	took bytes.Buffer
}

func (c *collector) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, _ = io.Copy(&c.took, r.Body) // what is missing, the test misses
}

// TestServeTellsAboutItself: a server with everything on has all its metrics,
// under names that Prometheus likes, sends its spans before it ends, and logs
// the hash that `warifu claims hash` prints.
func TestServeTellsAboutItself(t *testing.T) {
	t.Parallel()
	sink := &collector{}
	otlp := httptest.NewServer(sink)
	defer otlp.Close()
	f := newFolder(t)
	key := f.configure()
	f.write("hash.key", "a key that nobody guesses\n")
	f.setenv("OTEL_EXPORTER_OTLP_ENDPOINT="+otlp.URL, "OTEL_EXPORTER_OTLP_COMPRESSION=none", "WARIFU_LOG_HASH_KEY_FILE=hash.key")
	p := f.start("serve", "--config", "warifu.yaml", "--drain-delay", "0s", "--log-format", "json", "--log-level", "debug")
	p.key = key
	p.url = "http://" + match(t, `"msg":"ready","listen":"([^"]+)"`, p.awaitText(p.Stderr, `"msg":"ready"`))
	p.call("Claim", claimOf("payments", "CANARY-1", 1))

	text := p.metrics("/metrics")
	for _, want := range []string{
		`warifu_claims_total{consumer="declared",decision="granted",on_lease_loss="hold"} 1`, `warifu_store_applied_items_total{operation="insert_or_get"} 1`,
		"warifu_census_rounds_total ", "warifu_census_failures_total 0", "warifu_sealed_results_total 0", "warifu_journal_up 1", "warifu_directory_age_seconds ",
		`warifu_tenants{state="active"} 2`, `warifu_quota_refused_total{quota="share"} 0`, `warifu_rpc_shed_total{class="claim"} 0`,
	} {
		if !strings.Contains(text, "\n"+want) {
			t.Errorf("metrics lack %s", want)
		}
	}
	for _, none := range []string{"warifu_sql_pool_connections", "warifu_tls_certificate_expiry_timestamp_seconds ", "CANARY", "shop", "payments"} {
		if strings.Contains(text, none) {
			t.Errorf("metrics show %s", none)
		}
	}
	if problems, err := promlint.New(strings.NewReader(text)).Lint(); err != nil || len(problems) > 0 {
		t.Errorf("promlint: %v, %v", problems, err)
	}
	p.MustSignal(t, syscall.SIGTERM)
	if code := p.wait(); code != 0 {
		t.Fatalf("exit code %d: %s", code, p.Stderr())
	}
	hash := strings.TrimSpace(f.warifu("claims", "hash", "CANARY-1", "--key-file", f.path("hash.key")).Stdout)
	if log := p.Stderr(); len(hash) != 16 || !strings.Contains(log, `"event":"`+hash+`"`) || strings.Contains(log, "CANARY") {
		t.Errorf("the log has not the hash %q, or has the event: %s", hash, log)
	}
	sink.mu.Lock()
	defer sink.mu.Unlock()
	spans := sink.took.String()
	for _, want := range []string{"warifu.v1.ClaimService/Claim", "arbiter claim", "store insert_or_get", "service.name", "payments"} {
		if !strings.Contains(spans, want) {
			t.Errorf("no span came with %q", want)
		}
	}
	if strings.Contains(spans, "CANARY") {
		t.Error("a span tells the event")
	}
}

func TestEventHashIsTheSameInAllLogsWithoutAKeyFile(t *testing.T) {
	t.Parallel()
	f := newFolder(t)
	key := f.configure()
	p := f.start("serve", "--config", "warifu.yaml", "--drain-delay", "0s", "--log-format", "json", "--log-level", "debug")
	p.key = key
	p.url = "http://" + match(t, `"msg":"ready","listen":"([^"]+)"`, p.awaitText(p.Stderr, `"msg":"ready"`))
	request := claimOf("payments", "order-1", 1)
	request["lease"] = "1s"
	p.call("Claim", request)
	log := p.awaitText(p.Stderr, `"why":`)
	if hash := match(t, `"event":"(\w+)".*"why":`, log); strings.Count(p.Stderr(), hash) < 2 {
		t.Errorf("only the lease monitor logs the hash %s:\n%s", hash, p.Stderr())
	}
}
