package observe

import (
	"context"
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/warifu/warifu/storage"
)

// operation identifies a measured store method. Stats, Ready and Close are not measured.
type operation int

const (
	insertOrGet operation = iota
	get
	transition
	replace
	sweep
	list
	scan
	tally
	purge
	lapsed
	operationCount
)

var operationLabels = [operationCount]string{"insert_or_get", "get", "transition", "replace", "sweep", "list", "scan", "tally", "purge", "lapsed"}

// outcome classifies the result of a call or of one batch item.
type outcome int

const (
	succeeded outcome = iota
	unavailable
	unknown
	full
	clockSuspect
	damaged
	closed
	canceled // the caller's context is done
	invalid  // the caller broke the store's contract
	other
	outcomeCount
)

var outcomeLabels = [outcomeCount]string{"ok", "unavailable", "unknown", "full", "clock_suspect", "damaged", "closed", "canceled", "invalid", "other"}

// sentinels maps errors to outcomes, and the first match wins. ErrUnknown (the write may have been
// applied) comes first, because it matters most when an error wraps several of these.
var sentinels = []struct {
	err error
	outcome
}{
	{storage.ErrUnknown, unknown}, {storage.ErrUnavailable, unavailable}, {storage.ErrFull, full}, {storage.ErrClockSuspect, clockSuspect},
	{storage.ErrDamaged, damaged}, {storage.ErrClosed, closed}, {storage.ErrRepeatedKey, invalid}, {storage.ErrBatchTooLarge, invalid},
	{storage.ErrCursor, invalid}, {context.Canceled, canceled}, {context.DeadlineExceeded, canceled},
}

func outcomeOf(err error) outcome {
	if err == nil {
		return succeeded
	}
	for i := range sentinels {
		if errors.Is(err, sentinels[i].err) {
			return sentinels[i].outcome
		}
	}
	return other
}

// opMetrics holds one operation's metrics, with their labels resolved in advance.
type opMetrics struct {
	label    string
	calls    [outcomeCount]prometheus.Counter
	failed   [outcomeCount]prometheus.Counter // batch items that failed individually
	items    prometheus.Counter
	applied  prometheus.Counter // nil for read-only operations
	duration prometheus.Observer
	exemplar prometheus.ExemplarObserver // the duration histogram, for traced calls
}

// durationBuckets range from an in-memory read to the batch timeout, in seconds.
var durationBuckets = []float64{.00005, .0001, .00025, .0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30}

func (s *Store) register(registry prometheus.Registerer) error {
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	calls := counter("warifu_store_operations_total", "Finished store calls, by operation and outcome.", "operation", "outcome")
	failed := counter("warifu_store_failed_items_total", "Batch items that failed individually, by operation and outcome. Excludes calls that failed as a whole.", "operation", "outcome")
	items := counter("warifu_store_operation_items_total", "Items requested from or scanned by the store.", "operation")
	applied := counter("warifu_store_applied_items_total", "Items written or deleted by the store.", "operation")
	duration := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "warifu_store_operation_duration_seconds", Help: "Latency of store calls, including failed ones.", Buckets: durationBuckets,
	}, []string{"operation"})
	for op := range operationCount {
		label := operationLabels[op]
		m := &s.ops[op]
		*m = opMetrics{label: label, items: items.WithLabelValues(label), duration: duration.WithLabelValues(label)}
		m.exemplar, _ = m.duration.(prometheus.ExemplarObserver) // every histogram implements it
		for result := range outcomeCount {
			m.calls[result] = calls.WithLabelValues(label, outcomeLabels[result])
			if op <= replace && result != succeeded {
				m.failed[result] = failed.WithLabelValues(label, outcomeLabels[result])
			}
		}
		switch op { //nolint:exhaustive // the other operations are read-only
		case insertOrGet, transition, replace, sweep, purge:
			m.applied = applied.WithLabelValues(label)
		}
	}
	return errors.Join(registry.Register(calls), registry.Register(failed), registry.Register(items),
		registry.Register(applied), registry.Register(duration))
}

type activeCall struct {
	ctx     context.Context //nolint:containedctx // carries the span to the wrapped store
	store   *Store
	metrics *opMetrics
	start   time.Time
	span    trace.Span // nil: the operation is not traced
}

func (s *Store) begin(ctx context.Context, op operation) activeCall {
	call := activeCall{ctx: ctx, store: s, metrics: &s.ops[op]}
	if s.tracer != nil && trace.SpanContextFromContext(ctx).IsSampled() {
		call.ctx, call.span = s.tracer.Start(ctx, "store "+call.metrics.label, trace.WithSpanKind(trace.SpanKindInternal))
	}
	call.start = s.clock()
	return call
}

// countItems adds failed items to the metrics, and returns the number of applied items.
func (c *activeCall) countItems(found []storage.Found) (applied int) {
	for i := range found {
		if found[i].Err != nil {
			c.metrics.failed[outcomeOf(found[i].Err)].Inc()
		} else if found[i].Applied {
			applied++
		}
	}
	return applied
}

func (c *activeCall) end(items, applied int, err error) {
	m, took, result := c.metrics, c.store.clock().Sub(c.start).Seconds(), outcomeOf(err)
	m.calls[result].Inc()
	m.items.Add(float64(items))
	if applied > 0 && m.applied != nil {
		m.applied.Add(float64(applied))
	}
	if c.span == nil {
		m.duration.Observe(took)
		return
	}
	m.exemplar.ObserveWithExemplar(took, prometheus.Labels{"trace_id": c.span.SpanContext().TraceID().String()})
	c.span.SetAttributes(attribute.Int("warifu.items", items), attribute.Int("warifu.applied", applied))
	if err != nil {
		c.span.SetStatus(codes.Error, outcomeLabels[result])
	}
	c.span.End()
}
