// Package scrape reads what a server says of itself at its metrics address.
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

// Sample is a server's counters and levels at one moment. What it does not say is 0.
type Sample struct {
	CPU, Memory, Goroutines           float64 // seconds since its start; bytes; a count
	NetworkIn, NetworkOut             float64 // bytes since its start
	Disk, Log, Records, FilterBytes   float64 // Log is a part of Disk
	Trips, Items, RPCs, Skipped, Read float64 // since its start
	// TripSeconds is how long Trips took together. Trips and Items are those of claims
	// and completions.
	TripSeconds float64
	Cores       float64 // that the server's Go runtime uses at most
	Version     string
	SQL         bool // the store is a database
	// Started is when the process began, in seconds since 1970: another one means
	// that the counters began anew.
	Started float64
}

// Bounds of a scrape.
const (
	timeout  = 5 * time.Second
	bytesMax = 16 << 20
)

// ErrNoMetrics says that something answers there, and not with the metrics of a
// Warifu server.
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
	defer res.Body.Close() //nolint:errcheck // it is only read
	if res.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("read metrics: %s returned %s: %w", url, res.Status, ErrNoMetrics)
	}
	text, err := io.ReadAll(io.LimitReader(res.Body, bytesMax+1))
	if err != nil {
		return nil, fmt.Errorf("read metrics at %s: %w", url, err)
	}
	if len(text) > bytesMax { // half of the figures would be worse than none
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
	about := families["warifu_build_info"]
	if about == nil {
		return nil, ErrNoMetrics
	}
	s := &Sample{Version: label(about, "version")}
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
	s.Items = sum(families["warifu_store_operation_items_total"], ofClaims)
	for _, m := range families["warifu_store_operation_duration_seconds"].GetMetric() {
		if ofClaims(m) {
			s.Trips += float64(m.GetHistogram().GetSampleCount())
			s.TripSeconds += m.GetHistogram().GetSampleSum()
		}
	}
	s.SQL = families["warifu_sql_pool_connections"] != nil
	return s, nil
}

// claimOperations are the calls of the store that claims and completions make; the
// others are sweeps, counts and the like.
var claimOperations = []string{"get", "insert_or_get", "replace", "transition"}

func ofClaims(m *dto.Metric) bool { return slices.Contains(claimOperations, labelOf(m, "operation")) }

// sum is a family's series together: all, or those that are wanted.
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
