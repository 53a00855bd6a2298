package interceptor

import (
	"context"
	"errors"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/quota"
)

// codesMax is one more than the largest Connect code.
const codesMax = int(connect.CodeUnauthenticated) + 1

// durationBuckets, in seconds, range from a memory read to the longest long poll.
var durationBuckets = []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 45}

// Meter records RPC counts, RPC latency and quota rejections. It resolves all label values in
// advance, and is safe for concurrent use.
type Meter struct {
	clock   func() time.Time
	traced  bool
	table   Methods
	methods map[*Method]*methodMetrics
	quotas  map[string]prometheus.Counter // rejections by quota name
	full    prometheus.Counter

	durations *prometheus.HistogramVec
}

// NewMeter registers the metrics. If traced is true, the latencies of sampled calls carry their
// trace ID as an exemplar.
func NewMeter(registry prometheus.Registerer, methods Methods, clock func() time.Time, traced bool) (*Meter, error) {
	requests := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "warifu_rpc_requests_total", Help: "Finished RPCs by method and status code, whether or not they changed anything.",
	}, []string{"method", "code"})
	durations := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "warifu_rpc_duration_seconds", Help: "RPC latency. Claims that may wait for another attempt to finish are reported under the method ClaimWait.",
		Buckets: durationBuckets,
	}, []string{"method"})
	refused := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "warifu_quota_refused_total", Help: "Calls and batch items rejected because the tenant exceeded a quota.",
	}, []string{"quota"})
	partial := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "warifu_rpc_partial_failures_total",
		Help: "Failures inside batch RPCs whose status is ok, by the items' status code. An RPC counts as the fraction of its items that failed.",
	}, []string{"method", "code"})
	full := prometheus.NewCounter(prometheus.CounterOpts{
		Name: "warifu_store_full_refused_total", Help: "Calls and batch items rejected because the store's disk is full.",
	})
	if err := errors.Join(registry.Register(requests), registry.Register(durations), registry.Register(refused),
		registry.Register(partial), registry.Register(full)); err != nil {
		return nil, err
	}
	m := &Meter{
		clock: clock, traced: traced, table: methods, durations: durations, full: full,
		methods: make(map[*Method]*methodMetrics, len(methods)), quotas: map[string]prometheus.Counter{},
	}
	for _, method := range methods {
		m.methods[method] = newMethodMetrics(method, requests, partial, durations)
	}
	for kind := quota.Requests; kind <= quota.Share; kind++ {
		m.quotas[kind.String()] = refused.WithLabelValues(kind.String())
	}
	return m, nil
}

// Intercept is the interceptor that records each call.
func (m *Meter) Intercept(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		err := next(ctx, spec, stream)
		call := CallFrom(ctx)
		metrics, elapsed := m.methods[call.Method], m.clock().Sub(call.Began).Seconds()
		latency := &metrics.latency
		if call.parked {
			latency = &metrics.waitLatency
		}
		if id := m.sampledTraceID(ctx); id != "" {
			latency.exemplar.ObserveWithExemplar(elapsed, prometheus.Labels{"trace_id": id})
		} else {
			latency.Observe(elapsed)
		}
		metrics.codes[codeOf(err)].Inc()
		if err != nil {
			m.Refused(fault.Of(err))
		}
		return err
	}
}

// Latency returns the latency histogram of the method with the given name.
func (m *Meter) Latency(method string) prometheus.Metric {
	metric, _ := m.durations.WithLabelValues(method).(prometheus.Metric) // every histogram implements it
	return metric
}

// recordEarlyReject records a call that the rate-limiting HTTP middleware, Gate, rejected before it
// reached Intercept.
func (m *Meter) recordEarlyReject(method *Method, f *fault.Fault, elapsed time.Duration) {
	metrics := m.methods[method]
	metrics.latency.Observe(elapsed.Seconds())
	metrics.codes[int(f.Code())].Inc()
	m.Refused(f)
}

// ItemFailed counts the error of one item of a batch, which Intercept does not see. The item counts
// as its share of the call, because the size of a batch that fails as a whole is often unknown.
func (m *Meter) ItemFailed(call *Call, f *fault.Fault) {
	if call.Method.Batch {
		m.methods[call.Method].partial[int(f.Code())].Add(1 / float64(max(call.items, 1)))
	}
	m.Refused(f)
}

// Refused counts f if a quota or a full disk caused it. Intercept and ItemFailed call it.
func (m *Meter) Refused(f *fault.Fault) {
	if f.Reason == warifuv1.Reason_REASON_STORE_FULL {
		m.full.Inc()
	}
	if f.Reason != warifuv1.Reason_REASON_QUOTA_EXCEEDED {
		return
	}
	if c := m.quotas[f.Field]; c != nil {
		c.Inc()
	}
}

// sampledTraceID returns "" if the call's trace is not sampled.
func (m *Meter) sampledTraceID(ctx context.Context) string {
	if !m.traced {
		return ""
	}
	span := trace.SpanContextFromContext(ctx)
	if !span.IsSampled() {
		return ""
	}
	return span.TraceID().String()
}

type methodMetrics struct {
	latency, waitLatency histogram                    // waitLatency is for long polls
	codes                [codesMax]prometheus.Counter // indexed by Connect code; 0 is success
	partial              [codesMax]prometheus.Counter // likewise, for the items of a batch
}

type histogram struct {
	prometheus.Observer
	exemplar prometheus.ExemplarObserver
}

func newHistogram(o prometheus.Observer) histogram {
	exemplar, _ := o.(prometheus.ExemplarObserver) // every histogram implements it
	return histogram{o, exemplar}
}

func newMethodMetrics(m *Method, requests, partial *prometheus.CounterVec, durations *prometheus.HistogramVec) *methodMetrics {
	out := &methodMetrics{latency: newHistogram(durations.WithLabelValues(m.Name))}
	if m.Waits {
		out.waitLatency = newHistogram(durations.WithLabelValues(m.Name + "Wait"))
	}
	out.codes[0] = requests.WithLabelValues(m.Name, "ok")
	for code := 1; code < codesMax; code++ {
		out.codes[code] = requests.WithLabelValues(m.Name, connect.Code(code).String())
		if m.Batch {
			out.partial[code] = partial.WithLabelValues(m.Name, connect.Code(code).String())
		}
	}
	return out
}

func codeOf(err error) int {
	if err == nil {
		return 0
	}
	return int(fault.Of(err).Code())
}
