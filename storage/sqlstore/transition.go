package sqlstore

import (
	"context"
	"errors"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Transition implements storage.Store: it completes, extends, releases or abandons claims, or saves their
// steps. Each kind of transition takes one round trip, and the kinds run concurrently. A completion or
// a save that updates no row needs another round trip.
func (s *Store) Transition(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	found, err := runBatch(ctx, s, ts, func(t *claim.Transition) *claim.Key { return &t.Key }, s.transitionOrOmitResults)
	s.noteBlockedHolders(ctx, blockedHolders(ts, found))
	return found, err
}

func (s *Store) transition(ctx context.Context, ts []claim.Transition) ([]storage.Found, error) {
	key := func(i int) *claim.Key { return &ts[i].Key }
	for i := range ts {
		if ts[i].Kind == claim.Complete && noOutcome(ts[i].Completion) {
			return nil, errNoOutcome
		}
	}
	k, results := sortKeys(len(ts), key), newBatchResults(len(ts))
	var groups []updateGroup
	for _, kind := range []claim.TransitionKind{claim.Complete, claim.Extend, claim.Release, claim.Abandon} {
		groups = append(groups, transitionGroup(kind, k, ts))
	}
	groups = append(groups, saveStepsGroup(k, ts))
	outcomeKnown := func(i int) bool { return transitionOutcomeKnown(&ts[i], &results.items[i].Record) }
	if err := s.updateAll(ctx, k, results, groups, outcomeKnown); err != nil {
		return nil, err
	}
	s.failOutdated(ctx, ts, results)
	s.failIfBehind(results, func(i int) bool { return results.items[i].Applied || ts[i].Kind != claim.Extend })
	s.fillRecords(ctx, k, results, key, func(i int) *claim.Completion { return ts[i].Completion }, storage.ErrUnknown)
	return results.items, nil
}

// transitionOutcomeKnown is used when a commit of t may or may not have succeeded, and the record
// has been read again. It reports whether rec settles the question. That is so for a completion if
// this attempt has completed rec, which it can do only once, and for a release if rec is still
// released. An extension leaves no recognizable trace.
func transitionOutcomeKnown(t *claim.Transition, rec *claim.Record) bool {
	if t.Kind == claim.Abandon {
		return rec.AttemptID == t.Attempt && rec.State == claim.Released
	}
	if !rec.Owner(t.Attempt, t.Fence) {
		return false // another attempt has overwritten the record
	}
	switch t.Kind {
	case claim.Complete:
		return rec.State == claim.Completed
	case claim.Release:
		return rec.State == claim.Released
	case claim.SaveSteps: // the steps show whether it has applied, until the event is finished
		return rec.State != claim.Completed && rec.State != claim.Forgotten
	case claim.Extend, claim.Abandon:
	}
	return false
}

func noOutcome(c *claim.Completion) bool { return c == nil || c.Outcome == claim.NoOutcome }

// errNoOutcome indicates a bug in the caller.
var errNoOutcome = errors.New("sqlstore: a completion has no outcome")

func transitionGroup(kind claim.TransitionKind, k *keyArrays, ts []claim.Transition) updateGroup {
	var g updateGroup
	var attempts uuids
	var fences int8s
	var leases intervals
	for p, i := range k.order {
		t := &ts[i]
		if t.Kind != kind {
			continue
		}
		g.positions = append(g.positions, p)
		attempts, fences = append(attempts, t.Attempt), append(fences, int64(t.Fence))
		leases = append(leases, t.Lease)
		if kind == claim.Complete {
			g.completions.add(p, t.Completion)
		}
	}
	g.args = []any{attempts, fences}
	switch kind {
	case claim.Complete:
		g.sql, g.args = sqlComplete, append(g.args, g.completions.args()...)
		g.returnsRecords = true
		g.completion = func(i int) *claim.Completion { return ts[i].Completion }
		g.phase = g.completions.unlessLarge(phaseComplete)
	case claim.Extend:
		g.sql, g.args = sqlExtend, append(g.args, leases)
	case claim.Release:
		g.sql = sqlRelease
	case claim.Abandon:
		g.sql, g.args = sqlAbandon, []any{attempts}
	case claim.SaveSteps: // see saveStepsGroup
	}
	return g
}
