package sqlstore

import (
	"bytes"
	"cmp"
	"context"
	"time"

	"github.com/warifu/warifu/internal/claimrow"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storetime"
)

// swapKinds lists the kinds of swap, a compare-and-swap update of one record. Replace groups its
// swaps by kind, and sends the groups in this order.
var swapKinds = []claim.SwapKind{
	claim.BeginAnew, claim.TakeOver, claim.Renew, claim.RecordOwn,
	claim.PutInDoubt, claim.ResolveComplete, claim.ResolveRetry, claim.Forget, claim.Slide,
	claim.Retain, claim.Redate, claim.SaveProgress,
}

// Replace implements storage.Store, with one concurrent round trip per kind of swap.
func (s *Store) Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error) {
	return runBatch(ctx, s, swaps, func(sw *claim.Swap) *claim.Key { return &sw.Key }, s.replace)
}

func (s *Store) replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error) {
	if err := s.checkNotBehind(ctx); err != nil {
		return nil, err
	}
	key := func(i int) *claim.Key { return &swaps[i].Key }
	k, results := sortKeys(len(swaps), key), newBatchResults(len(swaps))
	refusals := s.refusals(swaps)
	var groups []updateGroup
	for _, kind := range swapKinds {
		groups = append(groups, swapGroup(kind, k, swaps, refusals))
	}
	if err := s.updateAll(ctx, k, results, groups, func(i int) bool { return swapOutcomeKnown(&swaps[i], &results.items[i].Record) }); err != nil {
		return nil, err
	}
	for i, err := range refusals {
		switch {
		case err != nil:
			results.set(i, storage.Found{Err: err})
		case delayedByNote(&swaps[i], &results.items[i]):
			results.set(i, storage.Found{Err: errHolderBlocked})
		}
	}
	s.failIfBehind(results, func(i int) bool { return results.items[i].Applied })
	s.fillRecords(ctx, k, results, key, func(i int) *claim.Completion { return swapCompletion(&swaps[i]) }, storage.ErrUnknown)
	return results.items, nil
}

// refusals returns, for each swap, the reason not to send it, or nil.
func (s *Store) refusals(swaps []claim.Swap) []error {
	errs, suspect := make([]error, len(swaps)), s.time.Suspect()
	for i := range swaps {
		if suspect && storetime.TrustsClock(swaps[i].Kind, swaps[i].From) {
			errs[i] = storage.ErrClockSuspect
		}
	}
	return errs
}

// swapOutcomeKnown reports whether a record, reread after a commit with an unknown outcome, shows
// what happened: either it is unchanged, or it is in the state that the swap produces.
func swapOutcomeKnown(sw *claim.Swap, rec *claim.Record) bool {
	if rec.Fence == sw.Fence && rec.Version == sw.Version {
		return true
	}
	switch sw.Kind {
	case claim.BeginAnew, claim.TakeOver, claim.Renew, claim.RecordOwn:
		return sw.Request != nil && rec.State != claim.Absent && rec.AttemptID == sw.Request.Attempt
	case claim.PutInDoubt:
		return rec.Fence == sw.Fence && rec.State == claim.InDoubt
	case claim.ResolveComplete:
		return rec.Fence == sw.Fence && rec.State == claim.Completed && rec.Completion.Same(sw.Result)
	case claim.ResolveRetry:
		return rec.Fence == sw.Fence && rec.State == claim.Released && bytes.Equal(rec.Progress, sw.Progress)
	case claim.SaveProgress:
		return rec.Fence == sw.Fence && bytes.Equal(rec.Progress, sw.Progress)
	case claim.Forget:
		return rec.Fence == sw.Fence && rec.State == claim.Forgotten
	case claim.Slide: // only extends the expiry, so the caller can return DUPLICATE either way
		return rec.Fence == sw.Fence && rec.State == claim.Completed
	case claim.Retain:
		return rec.Fence == sw.Fence && rec.Policy.Window == sw.Window && rec.Policy.Retention == sw.Retention
	case claim.NoSwap, claim.Redate: // the caller reevaluates the record whether or not the swap applied
	}
	return true
}

// swapArrays holds the swaps of one kind as array parameters.
type swapArrays struct {
	fence, version []int64
	recoverFence   []int64
	expected       []int16
	takeoverNote   []string
	attempt        [][16]byte
	digests        [][]byte
	history        [][]byte
	progress       [][]byte
	release        []bool
	lease          []time.Duration
	window, retain []time.Duration
	tenant         []int64
	requests       []*claim.Request
	steps          stepArrays
}

func swapGroup(kind claim.SwapKind, k *keyArrays, swaps []claim.Swap, refusals []error) updateGroup {
	var g updateGroup
	var a swapArrays
	for p, i := range k.order {
		sw := &swaps[i]
		if sw.Kind != kind || refusals[i] != nil || kind == claim.ResolveComplete && noOutcome(sw.Result) {
			continue
		}
		g.positions = append(g.positions, p)
		a.fence, a.version = append(a.fence, int64(sw.Fence)), append(a.version, sw.Version)
		a.expected = append(a.expected, int16(cmp.Or(sw.Expected, claim.InDoubt)))
		a.digests = append(a.digests, claimrow.AppendDigests(nil, sw.Digests))
		a.history = append(a.history, sw.History)
		a.progress, a.release = append(a.progress, sw.Progress), append(a.release, sw.Release)
		a.window, a.retain = append(a.window, sw.Window), append(a.retain, sw.Retention)
		g.completions.add(p, swapCompletion(sw))
		var plan claim.StepPlan
		if sw.Steps != nil {
			plan = sw.Steps.Plan()
		}
		a.steps.add(plan)
		if sw.Request != nil {
			a.attempt, a.lease = append(a.attempt, sw.Request.Attempt), append(a.lease, sw.Request.Lease)
			a.recoverFence = append(a.recoverFence, int64(sw.Request.Recover))
			a.takeoverNote = append(a.takeoverNote, takeoverNote(sw))
			a.tenant, a.requests = append(a.tenant, int64(sw.Key.Tenant)), append(a.requests, sw.Request)
			g.basis.add(&sw.Key, sw.Request.Basis)
		}
	}
	a.setStatement(kind, &g)
	return g
}

func swapCompletion(sw *claim.Swap) *claim.Completion {
	switch {
	case sw.Kind == claim.ResolveComplete:
		return sw.Result
	case sw.Request != nil:
		return sw.Request.Record
	}
	return nil
}

func (a *swapArrays) setStatement(kind claim.SwapKind, g *updateGroup) {
	g.args = []any{a.fence, a.version}
	completed := g.completions.args()
	switch kind {
	case claim.BeginAnew:
		g.sql, g.dropsBodies = sqlBeginAnew, true
		g.args = append(append(g.args, requestArgs(a.requests)...), completed...)
	case claim.TakeOver:
		g.sql, g.args = sqlTakeOver, append(append(g.args, a.tenant, a.attempt, a.digests, a.lease), completed...)
		g.args = append(g.args, a.recoverFence, a.takeoverNote)
	case claim.Renew:
		g.sql, g.args = sqlRenew, append(append(g.args, a.attempt, a.lease), completed...)
	case claim.RecordOwn:
		g.sql, g.args = sqlRecordOwn, append(append(g.args, a.attempt), completed...)
	case claim.PutInDoubt:
		g.sql = sqlPutInDoubt
	case claim.ResolveComplete:
		g.sql, g.args = sqlResolveComplete, append(append(g.args, completed...), a.expected)
	case claim.ResolveRetry:
		g.sql = sqlResolveRetry
	case claim.Forget:
		g.sql, g.dropsBodies = sqlForget, true
	case claim.Slide:
		g.sql = sqlSlide
	case claim.Redate:
		g.sql = sqlRedate
	case claim.Retain:
		g.sql, g.args = sqlRetain, append(g.args, a.window, a.retain)
	case claim.SaveProgress:
		g.sql, g.args = sqlSaveProgress, append(g.args, a.release)
	case claim.NoSwap:
	}
	if kind.SetsHistory() {
		g.args = append(g.args, a.history)
	}
	if kind.SetsProgress() {
		g.args = append(g.args, a.progress)
	}
	if kind == claim.TakeOver || kind == claim.ResolveRetry {
		g.args = append(g.args, a.steps.args()...)
	}
}
