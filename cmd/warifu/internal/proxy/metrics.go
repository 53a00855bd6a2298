package proxy

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	warifu "github.com/warifu/warifu/sdk/go"
)

// Values of the label "result".
const (
	resultPassed      = "passed"
	resultExecuted    = "executed"
	resultUnprotected = "unprotected"
	resultObserved    = "observed"
	resultReplayed    = "replayed"
	resultRejected    = "rejected"
)

type metrics struct {
	registry *prometheus.Registry
	requests *prometheus.CounterVec
	duration *prometheus.HistogramVec
}

func newMetrics(inFlight func() int) *metrics {
	m := &metrics{
		registry: prometheus.NewRegistry(),
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "warifu_proxy_requests_total", Help: "Requests by route, result and status code.",
		}, []string{"route", "result", "code"}),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "warifu_proxy_request_duration_seconds", Help: "Time until the response ended, by route and result.",
		}, []string{"route", "result"}),
	}
	m.registry.MustRegister(m.requests, m.duration,
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "warifu_proxy_keyed_requests_in_flight", Help: "Requests that count against --max-in-flight.",
		}, func() float64 { return float64(inFlight()) }),
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return m
}

// addObserved exports the counts of an observing client.
func (m *metrics) addObserved(stats func() warifu.ObserveStats) {
	for result, count := range map[string]func() uint64{
		"recorded":  func() uint64 { return stats().Recorded },
		"duplicate": func() uint64 { return stats().Duplicates },
		"mismatch":  func() uint64 { return stats().Mismatches },
		"too_old":   func() uint64 { return stats().TooOld },
		"in_doubt":  func() uint64 { return stats().InDoubt },
		"unusable":  func() uint64 { return stats().Unusable },
		"dropped":   func() uint64 { return stats().Dropped },
	} {
		m.registry.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "warifu_proxy_observed_total", Help: "Requests in observe mode, by what Warifu found.", ConstLabels: prometheus.Labels{"result": result},
		}, func() float64 { return float64(count()) }))
	}
	m.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "warifu_proxy_observed_waiting", Help: "Reports of observe mode that Warifu has not accepted yet.",
	}, func() float64 { return float64(stats().Waiting) }))
}

func (m *metrics) record(route, replayedHeader string, rec *responseRecorder, start time.Time) {
	result := rec.result
	if result == resultRejected && rec.Header().Get(replayedHeader) == "true" {
		result = resultReplayed
	}
	m.requests.WithLabelValues(route, result, strconv.Itoa(rec.status)).Inc()
	m.duration.WithLabelValues(route, result).Observe(time.Since(start).Seconds())
}
