// Package stats is the entry point for claim statistics. The claim service reports
// each decision once, and this package passes it to every sink that counts it.
// Reporting only updates memory, and no decision depends on the statistics.
// They leave out the claims of bookkeeping events, which are not deliveries.
package stats

import (
	"cmp"

	"github.com/warifu/warifu/server/internal/deliveries"
	"github.com/warifu/warifu/server/internal/metrics"
	"github.com/warifu/warifu/server/internal/traffic"
	"github.com/warifu/warifu/server/overview"
	"github.com/warifu/warifu/server/redelivery"
	"github.com/warifu/warifu/server/repeats"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

// Sinks holds the destinations of the statistics. Its methods are safe for concurrent use.
type Sinks struct {
	Metrics      *metrics.Metrics  // Prometheus counters
	Redeliveries *redelivery.Meter // how late duplicates arrive

	// The remaining sinks are nil on a server without the admin API.
	Overview   *overview.Meter   // this server's claims in the last hour
	Repeats    *repeats.Meter    // this server's most repeated events
	Traffic    *traffic.Recorder // stored counts per consumer
	Deliveries *deliveries.Log   // stored duplicates and rejections per event
}

// Reconciled records that an unprotected run was reconciled.
func (s *Sinks) Reconciled(evidence claim.Evidence, outcome claim.Settlement, now claim.Time) {
	s.Metrics.Reconciled(evidence, outcome)
	if s.Traffic != nil {
		s.Traffic.AddReconciled(1, now)
	}
}

// Recorder records the claims of one RPC. It adds up consecutive claims of the same
// consumer, so that a batch updates the shared counters once. It is not safe for concurrent use.
type Recorder struct {
	sinks  *Sinks
	tenant *tenant.Tenant
	now    claim.Time

	consumer string
	class    metrics.Class
	pending  [metrics.Decisions]int // unflushed claims by decision, for the consumer and class above
}

// Recorder returns the recorder for an RPC that started at the given time. The caller must call
// Flush.
func (s *Sinks) Recorder(t *tenant.Tenant, now claim.Time) Recorder {
	return Recorder{sinks: s, tenant: t, now: now}
}

// Decided records the decision on a claim of consumer c.
func (rec *Recorder) Decided(c *tenant.Consumer, r *claim.Request, a *claim.Answer) {
	if claim.IsBookkeeping(r.Key.EventID) {
		return
	}
	s, class := rec.sinks, ClassOf(rec.tenant, c, r)
	if a.Decision == claim.Deferred { // a waiting event asks repeatedly, which is neither traffic to store nor a redelivery
		s.Metrics.Deferred(class)
		return
	}
	d, final := countedAs(r, a)
	if !final {
		return
	}
	rec.count(r.Key.Consumer, class, d)
	if beyondHorizon(c, r, a, rec.now) {
		s.Metrics.BeyondHorizon(class)
	}
	if s.Deliveries != nil {
		s.Deliveries.Note(r, a, rec.now)
	}
	if s.Repeats != nil && deliveries.IsRepeat(a) {
		s.Repeats.Note(&r.Key, a.Decision, rec.now)
	}
	if a.Decision == claim.Duplicate && !a.OwnAttempt || a.Decision == claim.TooOld {
		rec.recordDelay(c, r, a)
	}
}

// countedAs returns the decision under which a claim is counted. It returns false if an observing client
// will claim again for the same run, which must count once.
func countedAs(r *claim.Request, a *claim.Answer) (d claim.Decision, final bool) {
	switch {
	case !r.Observed:
		return a.Decision, true
	case a.Decision == claim.HeldByOther, a.Decision == claim.Mismatch && r.HasAlternative, a.OwnAttempt:
		return a.Decision, false
	}
	return cmp.Or(metrics.ObservedAs[a.Decision], a.Decision), true
}

// Failed records a claim that returned an error. d is claim.Undecided, claim.AttemptEnded or
// metrics.QuotaExceeded.
func (rec *Recorder) Failed(consumer string, class metrics.Class, d claim.Decision) {
	rec.count(consumer, class, d)
}

// Flush adds the pending counts to the sinks.
func (rec *Recorder) Flush() {
	s := rec.sinks
	for i, n := range &rec.pending {
		if n == 0 {
			continue
		}
		d := claim.Decision(i)
		rec.pending[d] = 0
		s.Metrics.Claims(rec.class, d, n)
		if s.Overview != nil {
			s.Overview.Add(rec.tenant.ID, metrics.Plain(d), n)
		}
		if s.Traffic != nil {
			s.Traffic.Add(rec.tenant.ID, rec.consumer, d, n, rec.now)
		}
	}
}

func (rec *Recorder) count(consumer string, class metrics.Class, d claim.Decision) {
	if consumer != rec.consumer || class != rec.class {
		rec.Flush()
		rec.consumer, rec.class = consumer, class
	}
	rec.pending[d]++
}

// recordDelay records how late a DUPLICATE or TOO_OLD claim arrived.
func (rec *Recorder) recordDelay(c *tenant.Consumer, r *claim.Request, a *claim.Answer) {
	source := redelivery.Of{Tenant: rec.tenant.ID, Consumer: RedeliveryConsumer(rec.tenant, c, r.Key.Consumer), Policy: &c.Policy}
	if a.Decision == claim.Duplicate {
		// Undeclared consumers are measured together against the default window. A duplicate that is
		// within its claim's own longer window would count as late there, and raise a finding.
		if a.Age <= c.Policy.Window || a.Age > r.Policy.Window {
			rec.sinks.Redeliveries.Duplicate(&source, a.Age)
		}
		return
	}
	// The decision used the store's clock. The server's clock is close enough for a statistic.
	current := claim.History{Retention: c.Policy.Retention}
	rec.sinks.Redeliveries.TooOld(&source, current.Horizon(rec.now).Add(c.Skew).Sub(r.EventTime))
}

// beyondHorizon reports whether an event was granted as new although it is so old
// that an earlier record of it may have expired.
func beyondHorizon(c *tenant.Consumer, r *claim.Request, a *claim.Answer, now claim.Time) bool {
	return c.GrantTooOld && r.EventTime != 0 && a.Decision == claim.Granted && a.Takeover == claim.NoTakeover &&
		now >= c.History.InsertBefore(r.EventTime, c.Skew)
}

// ClassOf returns the metric labels for a valid claim of consumer c.
func ClassOf(t *tenant.Tenant, c *tenant.Consumer, r *claim.Request) metrics.Class {
	return metrics.ClassOf(c != t.Fallback(), r.Policy.Hold)
}

// RedeliveryConsumer returns the name under which a consumer's redeliveries are
// measured. Consumers with the tenant's default policy share the empty name.
func RedeliveryConsumer(t *tenant.Tenant, c *tenant.Consumer, name string) string {
	if c == t.Fallback() {
		return ""
	}
	return name
}
