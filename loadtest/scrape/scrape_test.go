package scrape_test

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/warifu/warifu/loadtest/scrape"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/pebble"
)

const metricsText = `# TYPE warifu_build_info gauge
warifu_build_info{go_version="go1.26",version="v1.2.3"} 1
# TYPE process_cpu_seconds_total counter
process_cpu_seconds_total 12.5
process_start_time_seconds 1.7e9
process_resident_memory_bytes 5e7
# TYPE warifu_rpc_requests_total counter
warifu_rpc_requests_total{code="ok",method="Claim"} 3
warifu_rpc_requests_total{code="ok",method="Complete"} 4
# TYPE warifu_store_operation_items_total counter
warifu_store_operation_items_total{operation="insert_or_get"} 300
warifu_store_operation_items_total{operation="sweep"} 7000
# TYPE warifu_store_operation_duration_seconds histogram
warifu_store_operation_duration_seconds_bucket{operation="insert_or_get",le="+Inf"} 5
warifu_store_operation_duration_seconds_sum{operation="insert_or_get"} 1.5
warifu_store_operation_duration_seconds_count{operation="insert_or_get"} 5
warifu_store_operation_duration_seconds_bucket{operation="sweep",le="+Inf"} 9
warifu_store_operation_duration_seconds_sum{operation="sweep"} 20
warifu_store_operation_duration_seconds_count{operation="sweep"} 9
`

// RPCs are summed over methods. The store's figures leave out the sweep.
func TestParseReadsWarifuMetricsAndRejectsOtherText(t *testing.T) {
	t.Parallel()
	s, err := scrape.Parse(strings.NewReader(metricsText))
	if err != nil {
		t.Fatal(err)
	}
	want := scrape.Sample{CPU: 12.5, Memory: 5e7, RPCs: 7, Items: 300, Trips: 5, TripSeconds: 1.5, Version: "v1.2.3", Started: 1.7e9}
	if *s != want {
		t.Errorf("got %+v, want %+v", *s, want)
	}
	for name, tt := range map[string]string{"another program": "up 1\n", "nothing": ""} {
		if _, err := scrape.Parse(strings.NewReader(tt)); !errors.Is(err, scrape.ErrNoMetrics) {
			t.Errorf("%s: error = %v, want ErrNoMetrics", name, err)
		}
	}
	if s, err := scrape.Parse(strings.NewReader("<html>{}</html>")); err == nil {
		t.Errorf("Parse of HTML = %+v, want an error", s)
	}
}

// This catches a metric that was renamed in the server but not in the scraper.
func TestGetReadsTheMetricsOfARealServer(t *testing.T) {
	t.Parallel()
	store, err := pebble.Open(pebble.Config{Dir: t.TempDir(), Clock: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	table, err := tenant.NewTable(nil)
	if err != nil {
		t.Fatal(err)
	}
	r := prometheus.NewRegistry()
	r.MustRegister(collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), collectors.NewGoCollector())
	s, err := server.New(server.Config{Store: store, Directory: tenant.NewDirectory(table), Clock: time.Now, Version: "v9", Registry: r})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close() //nolint:errcheck // nothing is kept
	h := httptest.NewServer(s.MetricsHandler())
	defer h.Close()
	got, err := scrape.Get(t.Context(), h.Client(), h.URL)
	if err != nil {
		t.Fatal(err)
	}
	if got.Version != "v9" || got.CPU == 0 || got.Memory == 0 || got.Goroutines == 0 || got.Started == 0 {
		t.Errorf("sample = %+v, want version v9 and nonzero CPU, memory, goroutines and start time", got)
	}
}

func TestGetFailsUnlessTheResponseIsComplete(t *testing.T) {
	t.Parallel()
	var handler http.HandlerFunc
	h := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { handler(w, r) }))
	defer h.Close()
	for _, tt := range []struct {
		name    string
		handler http.HandlerFunc
		wantErr string
	}{
		{"good", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, metricsText) }, ""},
		{"not found", http.NotFound, "404"},
		{"truncated", func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "100000")
			_, _ = io.WriteString(w, metricsText)
		}, "unexpected EOF"},
	} {
		handler = tt.handler
		s, err := scrape.Get(t.Context(), h.Client(), h.URL)
		if tt.wantErr == "" && (err != nil || s.Version != "v1.2.3") || tt.wantErr != "" && (err == nil || !strings.Contains(err.Error(), tt.wantErr)) {
			t.Errorf("%s: Get = %+v, %v; want error %q, or the sample if that is empty", tt.name, s, err, tt.wantErr)
		}
	}
	h.Close()
	if _, err := scrape.Get(t.Context(), h.Client(), h.URL); err == nil {
		t.Error("Get succeeded after the server was closed")
	}
}

// fixedBody answers every request in memory.
type fixedBody string

func (b fixedBody) RoundTrip(*http.Request) (*http.Response, error) {
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(string(b)))}, nil
}

// The fake clock keeps Get's timeout from expiring on a slow machine.
func TestGetRejectsOversizedResponse(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		comments := strings.Repeat("# "+strings.Repeat("x", 1021)+"\n", 17*1024)
		client := &http.Client{Transport: fixedBody(metricsText + comments)}
		s, err := scrape.Get(t.Context(), client, "http://127.0.0.1/metrics")
		if !errors.Is(err, scrape.ErrNoMetrics) || !strings.Contains(err.Error(), "more than 16 MiB") {
			t.Errorf("Get = %+v, %v; want ErrNoMetrics naming the 16 MiB limit", s, err)
		}
	})
}
