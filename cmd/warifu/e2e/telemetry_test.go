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

// spanCollector is an OTLP endpoint that stores the raw request bodies.
type spanCollector struct {
	mu       sync.Mutex
	received bytes.Buffer
}

func (c *spanCollector) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, _ = io.Copy(&c.received, r.Body) // a short read fails the checks of the spans
}

// The metrics pass promlint, spans are flushed before exit, and the log has the hash that
// `warifu claims hash` prints in place of the event ID (CANARY-1).
func TestMetricsSpansAndLogsAreEmittedWithoutEventIDs(t *testing.T) {
	t.Parallel()
	sink := &spanCollector{}
	otlp := httptest.NewServer(sink)
	defer otlp.Close()
	f := newWorkDir(t)
	key := f.writeServeConfig()
	f.write("hash.key", "a key that nobody guesses\n")
	f.setenv("OTEL_EXPORTER_OTLP_ENDPOINT="+otlp.URL, "OTEL_EXPORTER_OTLP_COMPRESSION=none", "WARIFU_LOG_HASH_KEY_FILE=hash.key")
	p := f.start("serve", "--config", "warifu.yaml", "--drain-delay", "0s", "--log-format", "json", "--log-level", "debug")
	p.key = key
	p.url = "http://" + mustMatch(t, `"msg":"ready","listen":"([^"]+)"`, p.awaitText(p.Stderr, `"msg":"ready"`))
	p.call("Claim", claimRequest("payments", "CANARY-1", 1))

	// The expected series are a sample from each subsystem. No series may name a tenant, consumer or event.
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
	for _, unwanted := range []string{"warifu_sql_pool_connections", "warifu_tls_certificate_expiry_timestamp_seconds ", "CANARY", "shop", "payments"} {
		if strings.Contains(text, unwanted) {
			t.Errorf("metrics contain %s, want it absent", unwanted)
		}
	}
	if problems, err := promlint.New(strings.NewReader(text)).Lint(); err != nil || len(problems) > 0 {
		t.Errorf("promlint problems = %v, error %v; want none", problems, err)
	}
	p.MustSignal(t, syscall.SIGTERM)
	if code := p.wait(); code != 0 {
		t.Fatalf("exit code after SIGTERM = %d, want 0: %s", code, p.Stderr())
	}
	hash := strings.TrimSpace(f.warifu("claims", "hash", "CANARY-1", "--key-file", f.path("hash.key")).Stdout)
	if log := p.Stderr(); len(hash) != 16 || !strings.Contains(log, `"event":"`+hash+`"`) || strings.Contains(log, "CANARY") {
		t.Errorf("want the hash %q and not the event ID in the log: %s", hash, log)
	}
	sink.mu.Lock()
	defer sink.mu.Unlock()
	spans := sink.received.String()
	for _, want := range []string{"warifu.v1.ClaimService/Claim", "arbiter claim", "store insert_or_get", "service.name", "payments"} {
		if !strings.Contains(spans, want) {
			t.Errorf("no span contains %q", want)
		}
	}
	if strings.Contains(spans, "CANARY") {
		t.Error("a span contains the event ID")
	}
}

func TestEventHashIsTheSameInAllLogsWithoutAKeyFile(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	key := f.writeServeConfig()
	p := f.start("serve", "--config", "warifu.yaml", "--drain-delay", "0s", "--log-format", "json", "--log-level", "debug")
	p.key = key
	p.url = "http://" + mustMatch(t, `"msg":"ready","listen":"([^"]+)"`, p.awaitText(p.Stderr, `"msg":"ready"`))
	request := claimRequest("payments", "order-1", 1)
	request["lease"] = "1s"
	p.call("Claim", request)
	// The lease monitor logs the expired lease with a "why" field.
	log := p.awaitText(p.Stderr, `"why":`)
	if hash := mustMatch(t, `"event":"(\w+)".*"why":`, log); strings.Count(p.Stderr(), hash) < 2 {
		t.Errorf("only the lease monitor logs the hash %s, want the request log to use it too:\n%s", hash, p.Stderr())
	}
}
