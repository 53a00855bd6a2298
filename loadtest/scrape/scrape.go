// Package scrape reads a Warifu server's Prometheus metrics.
package scrape

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// Sample is a snapshot of a server's counters and gauges. Missing metrics are 0.
type Sample struct {
	CPU, Memory, Goroutines           float64 // CPU is cumulative seconds, and Memory is resident bytes
	NetworkIn, NetworkOut             float64 // cumulative bytes
	Disk, Log, Records, FilterBytes   float64 // Disk includes Log, the size of the write-ahead log
	Trips, Items, RPCs, Skipped, Read float64 // all cumulative; Skipped and Read count the store reads that the Bloom filter did and did not avoid
	// TripSeconds is the total duration of the store calls for claims and completions. Trips counts
	// those calls, and Items the records that they read or wrote.
	TripSeconds float64
	Cores       float64 // the server's GOMAXPROCS
	Version     string
	SQL         bool // the store is a database
	// Started is the process's start time in Unix seconds. If it changes, the counters were reset.
	Started float64
}

const (
	timeout  = 5 * time.Second
	bytesMax = 16 << 20
)

// ErrNoMetrics means that the URL responded, but not with a Warifu server's metrics.
var ErrNoMetrics = errors.New("the response does not contain Warifu metrics")

// Get reads the metrics at url.
func Get(ctx context.Context, client *http.Client, url string) (*Sample, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, fmt.Errorf("read metrics: %w", err)
	}
	res, err := client.Do(req)
	if err != nil {
		return nil, fmt.Errorf("read metrics: %w", err)
	}
	defer res.Body.Close() //nolint:errcheck // the body is only read
	if res.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("read metrics: %s returned %s: %w", url, res.Status, ErrNoMetrics)
	}
	text, err := io.ReadAll(io.LimitReader(res.Body, bytesMax+1))
	if err != nil {
		return nil, fmt.Errorf("read metrics at %s: %w", url, err)
	}
	if len(text) > bytesMax { // truncated metrics would give wrong totals
		return nil, fmt.Errorf("read metrics at %s: more than %d MiB: %w", url, bytesMax>>20, ErrNoMetrics)
	}
	s, err := Parse(bytes.NewReader(text))
	if err != nil {
		return nil, fmt.Errorf("read metrics at %s: %w", url, err)
	}
	return s, nil
}

// Parse reads the Prometheus text format.
func Parse(r io.Reader) (*Sample, error) {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(r)
	if err != nil {
		return nil, err
	}
	buildInfo := families["warifu_build_info"]
	if buildInfo == nil {
		return nil, ErrNoMetrics
	}
	s := &Sample{Version: label(buildInfo, "version")}
	for name, to := range map[string]*float64{
		"process_cpu_seconds_total": &s.CPU, "process_resident_memory_bytes": &s.Memory, "go_goroutines": &s.Goroutines,
		"process_start_time_seconds":          &s.Started,
		"process_network_receive_bytes_total": &s.NetworkIn, "process_network_transmit_bytes_total": &s.NetworkOut,
		"warifu_store_disk_bytes": &s.Disk, "warifu_store_log_bytes": &s.Log, "warifu_store_records": &s.Records, "warifu_filter_bytes": &s.FilterBytes,
		"go_sched_gomaxprocs_threads": &s.Cores,
		"warifu_rpc_requests_total":   &s.RPCs, "warifu_filter_skipped_reads_total": &s.Skipped, "warifu_filter_passed_reads_total": &s.Read,
	} {
		*to = sum(families[name], nil)
	}
	s.Items = sum(families["warifu_store_operation_items_total"], isClaimOperation)
	for _, m := range families["warifu_store_operation_duration_seconds"].GetMetric() {
		if isClaimOperation(m) {
			s.Trips += float64(m.GetHistogram().GetSampleCount())
			s.TripSeconds += m.GetHistogram().GetSampleSum()
		}
	}
	s.SQL = families["warifu_sql_pool_connections"] != nil
	return s, nil
}

// claimOperations are the store operations that serve claims and completions, as opposed to
// background work.
var claimOperations = []string{"get", "insert_or_get", "replace", "transition"}

func isClaimOperation(m *dto.Metric) bool {
	return slices.Contains(claimOperations, labelOf(m, "operation"))
}

// sum adds up the series of f that the predicate accepts, or all of them if the predicate is nil.
func sum(f *dto.MetricFamily, wanted func(*dto.Metric) bool) float64 {
	total := 0.0
	for _, m := range f.GetMetric() {
		if wanted == nil || wanted(m) {
			total += m.GetCounter().GetValue() + m.GetGauge().GetValue() + m.GetUntyped().GetValue()
		}
	}
	return total
}

func label(f *dto.MetricFamily, name string) string {
	for _, m := range f.GetMetric() {
		if v := labelOf(m, name); v != "" {
			return v
		}
	}
	return ""
}

func labelOf(m *dto.Metric, name string) string {
	for _, l := range m.GetLabel() {
		if l.GetName() == name {
			return l.GetValue()
		}
	}
	return ""
}
