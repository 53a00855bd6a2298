package daemon

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/cmd/warifu/internal/tlsfiles"
	"github.com/warifu/warifu/storage/sqlstore"
)

func TestProcessMetricsRegisterOnlyOnce(t *testing.T) {
	t.Parallel()
	m := &telemetry{registry: prometheus.NewPedanticRegistry()}
	if err := m.registerProcess(); err != nil {
		t.Fatal(err)
	}
	families, err := m.registry.Gather()
	if err != nil || len(families) < 20 {
		t.Errorf("gathered %d metric families (error %v), want at least 20", len(families), err)
	}
	if err := m.registerProcess(); err == nil {
		t.Error("registering the metrics again succeeded, want a conflict")
	}
}

func TestOTelVariablesEnableDisableOrRejectTracing(t *testing.T) {
	t.Parallel()
	const endpoint = "OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:4318"
	for _, c := range []struct {
		environ string
		on      bool // whether tracing must be enabled
		wantErr string
	}{
		{"", false, ""},
		{endpoint, true, ""},
		{"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=http://127.0.0.1:4318/v1/traces", true, ""},
		{"OTEL_TRACES_EXPORTER=otlp", true, ""},
		{endpoint + " OTEL_TRACES_EXPORTER=none", false, ""},
		{endpoint + " OTEL_SDK_DISABLED=true", false, ""},
		{endpoint + " OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf", true, ""},
		{endpoint + " OTEL_EXPORTER_OTLP_PROTOCOL=grpc", false, "OTEL_EXPORTER_OTLP_PROTOCOL"},
		{endpoint + " OTEL_EXPORTER_OTLP_TRACES_PROTOCOL=grpc OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf", false, "OTEL_EXPORTER_OTLP_PROTOCOL"},
		{"OTEL_TRACES_EXPORTER=zipkin", false, "OTEL_TRACES_EXPORTER"},
		{"OTEL_SERVICE_NAME=claims", false, ""},
	} {
		on, err := tracingEnabled(&system.System{Environ: strings.Fields(c.environ)})
		if on != c.on || (err == nil) != (c.wantErr == "") || err != nil && !strings.Contains(err.Error(), c.wantErr) {
			t.Errorf("%q: enabled = %v, error %v; want %v, error %q", c.environ, on, err, c.on, c.wantErr)
		}
	}
}

func TestPoolStatsAndCertificateExpiryAreExported(t *testing.T) {
	t.Parallel()
	registry := prometheus.NewPedanticRegistry()
	tel := &telemetry{registry: registry}
	registry.MustRegister(certificateCollector{tel}, &poolCollector{stats: func() []sqlstore.PoolStats {
		return []sqlstore.PoolStats{{Name: "traffic", Max: 16, Idle: 3, Used: 4, Making: 5, Acquired: 6, Waited: 7, Left: 8, Wait: 9 * time.Second, Made: 10}}
	}})
	expiry := time.Unix(1_800_000_000, 0)
	cert, key := clitest.NewAuthority(t).Issue("server", expiry.Sub(clitest.CertStart))
	certAndKey := filepath.Join(t.TempDir(), "server.pem")
	if err := os.WriteFile(certAndKey, append(cert, key...), 0o600); err != nil {
		t.Fatal(err)
	}
	reloader, err := tlsfiles.NewReloader(tlsfiles.Server{Cert: certAndKey, Key: certAndKey}, func() time.Time { return clitest.CertStart }, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	tel.tls.Store(reloader)
	w := httptest.NewRecorder()
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/metrics", nil))
	text := w.Body.String()
	for _, want := range []string{
		`connections{pool="traffic",state="idle"} 3`, `connections{pool="traffic",state="used"} 4`, `connections{pool="traffic",state="making"} 5`,
		`limit_connections{pool="traffic"} 16`, `acquired_total{pool="traffic"} 6`, `waited_total{pool="traffic"} 7`, `left_total{pool="traffic"} 8`,
		`wait_seconds_total{pool="traffic"} 9`, `connections_made_total{pool="traffic"} 10`,
	} {
		if !strings.Contains(text, "\nwarifu_sql_pool_"+want+"\n") {
			t.Errorf("metrics lack %s", want)
		}
	}
	if !strings.Contains(text, "\nwarifu_tls_certificate_expiry_timestamp_seconds 1.8e+09\n") {
		t.Error("metrics lack the certificate's expiry time")
	}
	if problems, err := promlint.New(strings.NewReader(text)).Lint(); err != nil || len(problems) > 0 {
		t.Errorf("promlint problems = %v, error %v; want none", problems, err)
	}
}
