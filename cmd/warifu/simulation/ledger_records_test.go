package simulation

import (
	"fmt"
	"slices"
	"strings"
	"time"
	"uuid"

	"github.com/warifu/warifu/storage/claim"
)

// This file is the part of the ledger that traces the stored records.

// recordState is a state of the event's record, and when the store first showed it.
type recordState struct {
	at      time.Duration
	fence   int64
	state   claim.State
	attempt string
	holder  *process
	first   bool // the record's first attempt
	hold    bool // an expired lease puts it in doubt

	crashes        int        // of the grants before this one
	failures       int        // that count, by the worker's report
	reported       bool       // a save or an operator's retry has ended the attempt
	grantedAt, due claim.Time // on the store's clock; due is when the next run may start
}

// stored records a state of a record that the store returned.
func (l *ledger) stored(rec *claim.Record) {
	if strings.HasPrefix(rec.Key.EventID, "warifu/") {
		l.locked(func() { l.bookkeeping = append(l.bookkeeping, rec.Key.EventID) })
		return
	}
	l.withKey(recordKey{rec.Key.Consumer, rec.Key.EventID}, func(h *history) {
		l.storedSteps(h, rec)
		fence, p := int64(rec.Fence), claim.DecodeProgress(rec.Progress)
		if end := rec.LeaseUntil.Std(); end.After(h.leaseEnds[fence]) {
			h.leaseEnds[fence], h.leaseExpiries[fence] = end, l.now()+end.Sub(l.trueTime())
		}
		next := recordState{
			at: l.now(), fence: fence, state: rec.State, attempt: uuid.UUID(rec.AttemptID).String(), first: rec.Attempt == 1, hold: rec.Policy.Hold,
			crashes: int(p.Crashes), reported: p.Reported == rec.Attempt, grantedAt: rec.GrantedAt, due: p.NotBefore,
			failures: countedFailures(string(p.Note)),
		}
		if slices.ContainsFunc(h.records, func(s recordState) bool {
			return s.fence == fence && s.state == next.state && s.reported == next.reported
		}) {
			return
		}
		for _, e := range rec.Timeline(rec.GrantedAt).Entries {
			if e.Verb == claim.NoSwap && e.Fence == rec.Fence {
				next.holder = l.processes[e.Caller.Worker]
			} else if e.Verb == claim.ResolveRetry && slices.Contains(h.retryAsked, int64(e.Fence)) {
				h.retried = append(h.retried, int64(e.Fence))
			}
		}
		h.records = append(h.records, next)
		l.addLine(line{event: h.event, text: fmt.Sprintf("the record is %s with token %d%s", rec.State, fence, describeProgress(&p, next.reported))})
	})
}

// countedFailures reads the schedule in a record's note, which sdk/vectors/README.md defines.
func countedFailures(note string) (failures int) {
	var since, next int64
	_, _ = fmt.Sscanf(note, "&retry=%d.%d.%d", &since, &next, &failures) // a note without a schedule has none
	return failures
}

func describeProgress(p *claim.Progress, reported bool) string {
	switch {
	case reported && p.NotBefore == claim.Never:
		return ", and given up"
	case reported:
		return fmt.Sprintf(", and due in %s %s", max(0, p.NotBefore.Sub(p.At)).Round(time.Millisecond), p.Note)
	case p.Crashes > 0:
		return fmt.Sprintf(", after %d crashes", p.Crashes)
	}
	return ""
}

// grant is everything that the trace shows about one fencing token.
type grant struct {
	recordState // as first seen, but with the schedule of its report
	run         *run
	reportedAt  time.Duration // of its failure, or of an operator's retry
	closedAt    time.Duration // by a release or a completion
}

// silent reports whether the store never learned how the attempt ended, which the loop takes for a crash.
func (g *grant) silent() bool { return g.reportedAt == never && g.closedAt == never }

// grants lists the event's grants in order.
func (h *history) grants() (all []*grant) {
	for _, s := range h.records {
		i := slices.IndexFunc(all, func(g *grant) bool { return g.fence == s.fence })
		if i < 0 {
			i, all = len(all), append(all, &grant{s, h.runOf(&s), never, never})
		}
		if s.reported {
			all[i].reportedAt, all[i].due, all[i].failures = min(all[i].reportedAt, s.at), s.due, s.failures
		}
		if s.state == claim.Released || s.state == claim.Completed {
			all[i].closedAt = min(all[i].closedAt, s.at)
		}
	}
	return all
}
