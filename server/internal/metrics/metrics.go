// Package metrics defines the server's Prometheus metrics. Every label has a
// fixed set of values: none names a tenant, a consumer or an event.
package metrics

import (
	"errors"
	"net/http"
	"runtime"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/storage/claim"
)

// QuotaExceeded counts the claims that a quota refused. It is a decision only in statistics, and its
// value is stored in monthly usage. claim.Deferred has the same value, so it must never index these counts.
const QuotaExceeded claim.Decision = 9

// Label values, indexed by the enums of package claim.
var (
	decisionLabels = [...]string{
		claim.Undecided: "failed", claim.Granted: "granted", claim.Duplicate: "duplicate",
		claim.HeldByOther: "in_progress", claim.Mismatch: "mismatch", claim.Doubtful: "in_doubt",
		claim.TooOld: "too_old", claim.Unprotected: "unprotected", claim.AttemptEnded: "attempt_ended",
		QuotaExceeded: "quota_exceeded", ObservedDuplicate: "observed_duplicate", ObservedMismatch: "observed_mismatch",
		ObservedInDoubt: "observed_in_doubt", ObservedTooOld: "observed_too_old",
	}
	evidenceLabels = [...]string{claim.MayHaveRun: "may_have_run", claim.Ran: "ran"}
	kindLabels     = [...]string{claim.Complete: "complete", claim.Extend: "extend", claim.Release: "release", claim.Abandon: "abandon"}
	statusLabels   = [...]string{claim.NoStatus: "failed", claim.OK: "ok", claim.Stale: "stale", claim.ResultConflict: "result_conflict"}
)

// Decisions is the length of an array that is indexed by claim.Decision.
const Decisions = len(decisionLabels)

// DecisionLabel returns the name of d in metrics and on the console's overview page.
func DecisionLabel(d claim.Decision) string { return decisionLabels[d] }

// Class groups consumers by whether they are declared (have their own policy) and by their policy
// for an expired lease. Metrics are labeled by class, because clients can create any number of
// consumer names.
type Class uint8

// ClassUnknown is for claims rejected before their consumer was known. Classes
// is the number of classes.
const (
	ClassUnknown Class = iota
	undeclaredRegrant
	undeclaredHold
	declaredRegrant
	declaredHold
	Classes
)

var classLabels = [Classes]struct{ consumer, onLeaseLoss string }{
	ClassUnknown:      {"unknown", "unknown"},
	undeclaredRegrant: {"undeclared", "regrant"}, undeclaredHold: {"undeclared", "hold"},
	declaredRegrant: {"declared", "regrant"}, declaredHold: {"declared", "hold"},
}

// ClassOf returns the class of a consumer. The second argument is true for the HOLD policy and
// false for REGRANT.
func ClassOf(declared, hold bool) Class {
	class := undeclaredRegrant
	if declared {
		class = declaredRegrant
	}
	if hold {
		class++
	}
	return class
}

// Metrics holds the counters that RPC handlers update. They count responses, so a resent request
// counts again. For a count of writes that excludes resends, use the metric
// warifu_store_applied_items_total.
type Metrics struct {
	claims      [Classes][len(decisionLabels)]prometheus.Counter
	transitions [len(kindLabels)][len(statusLabels)]prometheus.Counter
	saves       [len(statusLabels)]prometheus.Counter
	deferred    [Classes]prometheus.Counter
	beyond      [Classes]prometheus.Counter
	lost        prometheus.Counter
	reconciled  [len(evidenceLabels)][claim.Settlements]prometheus.Counter

	unknownFields *prometheus.CounterVec
}

// New registers the counters, and gauges that read the given Sources at every scrape.
func New(registry prometheus.Registerer, sources *Sources, version string) (*Metrics, error) {
	claims := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "warifu_claims_total",
		Help: "Claims by decision (\"failed\" means an error other than \"quota_exceeded\"), by whether the consumer is declared, and by its lease loss policy.",
	}, []string{"decision", "consumer", "on_lease_loss"})
	transitions := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "warifu_transitions_total", Help: "Completions, extensions, releases, saves and abandoned attempts, by status. A save that asks for a release counts as a release. For kind \"abandon\", \"stale\" is normal: the attempt held no grant.",
	}, []string{"kind", "status"})
	beyond := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "warifu_claims_beyond_horizon_total",
		Help: "Claims granted under on_too_old GRANT although an earlier record of the event may have expired.",
	}, []string{"consumer", "on_lease_loss"})
	m := &Metrics{lost: prometheus.NewCounter(prometheus.CounterOpts{
		Name: "warifu_lost_completions_total",
		Help: "Completions whose record no longer existed. A redelivery of the event would run again.",
	})}
	m.unknownFields = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "warifu_rpc_unknown_field_requests_total",
		Help: "JSON requests with unknown fields that were ignored, by method. The Warifu-Unknown-Fields response header names the fields.",
	}, []string{"method"})
	build := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "warifu_build_info", Help: "Always 1. The labels give the Warifu and Go versions.",
		ConstLabels: prometheus.Labels{"version": version, "go_version": runtime.Version()},
	})
	build.Set(1)
	for class, labels := range classLabels {
		m.beyond[class] = beyond.WithLabelValues(labels.consumer, labels.onLeaseLoss)
		m.deferred[class] = claims.WithLabelValues("deferred", labels.consumer, labels.onLeaseLoss)
		for d, label := range decisionLabels {
			m.claims[class][d] = claims.WithLabelValues(label, labels.consumer, labels.onLeaseLoss)
		}
	}
	for kind, kindLabel := range kindLabels[1:] {
		for status, label := range statusLabels {
			m.transitions[kind+1][status] = transitions.WithLabelValues(kindLabel, label)
		}
	}
	for status, label := range statusLabels {
		m.saves[status] = transitions.WithLabelValues("save", label)
	}
	var err error
	m.reconciled, err = newReconciled(registry)
	return m, errors.Join(err, registry.Register(claims), registry.Register(transitions), registry.Register(beyond), registry.Register(m.lost),
		registry.Register(m.unknownFields), registry.Register(build), registry.Register(newStatsCollector(sources)))
}

// Claims counts n claims with decision d.
func (m *Metrics) Claims(class Class, d claim.Decision, n int) { m.claims[class][d].Add(float64(n)) }

// Deferred counts a claim that its gate held back.
func (m *Metrics) Deferred(class Class) { m.deferred[class].Inc() }

// BeyondHorizon counts a grant for an event whose record may already have expired.
func (m *Metrics) BeyondHorizon(class Class) { m.beyond[class].Inc() }

// Reconciled counts an unprotected run that a client reported after an outage.
func (m *Metrics) Reconciled(e claim.Evidence, s claim.Settlement) { m.reconciled[e][s].Inc() }

// UnknownFields returns the counter of a method's requests with unknown JSON fields.
func (m *Metrics) UnknownFields(method string) prometheus.Counter {
	return m.unknownFields.WithLabelValues(method)
}

// Transition counts a completion, extension or release.
func (m *Metrics) Transition(kind claim.TransitionKind, r *arbiter.Replied) {
	m.transitions[kind][r.Status].Inc()
	if r.Lost {
		m.lost.Inc()
	}
}

// Save counts a save. One that asks for a release counts as a release.
func (m *Metrics) Save(s *arbiter.Save, r *arbiter.Replied) {
	if s.Release {
		m.Transition(claim.Release, r)
		return
	}
	m.saves[r.Status].Inc()
}

// Handler serves the metrics. Only the OpenMetrics format includes exemplars.
func Handler(registry *prometheus.Registry) http.Handler {
	return promhttp.HandlerFor(registry, promhttp.HandlerOpts{Registry: registry, EnableOpenMetrics: true})
}

func newReconciled(to prometheus.Registerer) (n [len(evidenceLabels)][claim.Settlements]prometheus.Counter, err error) {
	all := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "warifu_reconciled_runs_total",
		Help: "Unprotected runs that clients submitted for reconciliation, by the client's evidence and the outcome.",
	}, []string{"evidence", "settlement"})
	for e, evidence := range evidenceLabels {
		for s := range n[e] {
			if claim.Settlement(s) != claim.Unsettled {
				n[e][s] = all.WithLabelValues(evidence, strings.ToLower(claim.Settlement(s).String()))
			}
		}
	}
	return n, to.Register(all)
}
