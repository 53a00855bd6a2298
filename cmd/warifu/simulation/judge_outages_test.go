package simulation

import (
	"fmt"
	"slices"
	"time"
)

// The judge checks the ledger, which records what happened to each event in a simulation. This file
// decides whether the injected faults explain a lost lease or an unprotected run. A run is unprotected
// if its client could not reach Warifu and ran the handler anyway (it failed open).

const (
	// leaseLeftMin is the least that remains of a lease when an outage begins: 30 s, less the
	// longest renewal interval.
	leaseLeftMin = 18 * time.Second
	// leaseMargin is how early a client gives a lease up, with some slack.
	leaseMargin = 2 * time.Second
	// leaseMax is the longest lease of any policy.
	leaseMax = time.Minute
	// reconnectBound is how long an outage keeps a renewal from succeeding after its end.
	reconnectBound = 10 * time.Second
)

// judgeProtection checks that only an outage costs a lease or makes a client fail open, even if
// no effect repeats.
func (l *ledger) judgeProtection(v *verdict, h *history) {
	for _, r := range h.runs {
		switch {
		case r.leaseLost > 0 && !l.forcedLeaseLoss(r, r.leaseLost):
			v.add(available, h, fmt.Sprint("no outage explains the lease lost at ", r.leaseLost.Round(time.Millisecond)))
		case r.unprotected && l.hasCalmPeriod(recoveryBound, r.process.host, span{r.from - recoveryBound, r.from}):
			v.add(available, h, fmt.Sprint("no outage explains the unprotected run at ", r.from.Round(time.Millisecond)))
		}
	}
}

// forcedLeaseLoss reports whether a fault left the run's worker no way to keep its lease until the
// given time.
func (l *ledger) forcedLeaseLoss(r *run, at time.Duration) bool {
	held := span{r.granted(), at}
	if slices.ContainsFunc(l.clockSteps, held.overlaps) {
		return true
	}
	renewals := span{r.leaseLost - leaseLeftMin, r.leaseLost}
	if r.leaseLost == 0 { // the store may have applied a renewal that the worker got no response to
		end := min(at, r.history.leaseExpiries[r.fence])
		renewals = span{end - leaseMax - leaseLeftMin, end}
	}
	return l.longestOutage(r.process.host, renewals) >= leaseLeftMin-leaseMargin
}

// onlyDowntime reports whether nothing but Warifu's own downtime kept a successful run from being
// completed by the given time. A run that went on after that downtime has also outlasted its lease.
func (l *ledger) onlyDowntime(r *run, at time.Duration) bool {
	if r.outcome != succeeded || l.stopped(r.process) <= at || slices.ContainsFunc(l.clockSteps, span{r.granted(), at}.overlaps) {
		return false
	}
	finishedInTime := false
	for _, f := range l.faults {
		if !f.affects(r.process.host) || !f.overlaps(span{r.granted() - reconnectBound, at}) {
			continue
		}
		if !f.downtime {
			return false
		}
		finishedInTime = finishedInTime || f.from <= r.history.leaseExpiries[r.fence] && r.to <= f.to
	}
	return finishedInTime
}

// longestOutage returns the longest part of s in which the worker could not reach Warifu.
func (l *ledger) longestOutage(worker *host, s span) (longest time.Duration) {
	current := span{-never, -never}
	for _, o := range l.outages(worker, span{s.from - reconnectBound, s.to}) {
		if o.from > current.to {
			current.from = o.from
		}
		current.to = max(current.to, o.to+reconnectBound)
		longest = max(longest, min(current.to, s.to)-max(current.from, s.from))
	}
	return longest
}

func (s span) overlaps(o span) bool { return s.from <= o.to && o.from <= s.to }

func (f *faultSpan) affects(worker *host) bool {
	return f.severity != harmless && (f.hosts[0].service == nil || slices.Contains(f.hosts, worker))
}

// disturbed reports whether a fault during s may have cost the worker a call.
func (l *ledger) disturbed(worker *host, s span) bool {
	return slices.ContainsFunc(l.faults, func(f *faultSpan) bool { return f.affects(worker) && f.overlaps(s) })
}

// outages lists, in order, the faults during s that may have cut a worker off from Warifu.
// Two survivable faults count if the second comes before the client has recovered.
func (l *ledger) outages(worker *host, s span) (found []span) {
	for _, f := range l.faults {
		if !f.affects(worker) || !f.overlaps(s) {
			continue
		}
		near := span{f.from - recoveryBound, f.to + recoveryBound}
		if f.severity == outage || slices.ContainsFunc(l.faults, func(o *faultSpan) bool { return o != f && o.affects(worker) && o.overlaps(near) }) {
			found = append(found, f.span)
		}
	}
	return found
}

// hasCalmPeriod reports whether s contains a period of d without an outage.
func (l *ledger) hasCalmPeriod(d time.Duration, worker *host, s span) bool {
	for _, o := range l.outages(worker, s) {
		if o.from-s.from >= d {
			return true
		}
		s.from = max(s.from, o.to)
	}
	return s.to-s.from >= d
}
