package sqlstore_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/storagetest"
)

const (
	matrixGrace  = time.Minute
	matrixLease  = 30 * time.Second
	matrixWindow = time.Minute
)

// matrixKeys are all keys that an operation touches.
var matrixKeys = []claim.Key{
	{Tenant: 1, Consumer: "c", EventID: "a"}, {Tenant: 1, Consumer: "c", EventID: "b"}, {Tenant: 2, Consumer: "c", EventID: "a"},
}

// operation is a call that sends a statement. The fault matrix runs it on the store, with a fault
// in that statement, and on the in-memory model. It then resends the call and compares the two.
type operation struct {
	reads            bool // the call writes nothing
	onlyBumpsVersion bool // each application counts the version up and changes nothing else
	// recoversByReading means that another statement can discover the effect of a try whose
	// response was lost, so the call can succeed although every try fails.
	recoversByReading bool
	prepare           func(ctx context.Context, t *testing.T, s storage.Store, clock *storagetest.Clock)
	// call returns the records of a successful response. Its argument seen is the first key's
	// record after prepare.
	call storeCall
	// beforeLateDelivery is what other clients do before a delayed statement arrives.
	beforeLateDelivery func(ctx context.Context, t *testing.T, s storage.Store, clock *storagetest.Clock)
}

func attemptID(n byte) claim.AttemptID { return claim.AttemptID{1, 15: n} }

func matrixRequest(k claim.Key, attempt byte, change ...func(*claim.Request)) claim.Request {
	r := claim.Request{
		Key: k, Attempt: attemptID(attempt), InsertBefore: claim.Never, Lease: matrixLease,
		Digests: []claim.Digest{{Scheme: "s", Value: []byte("v")}},
		Policy:  claim.Policy{Window: matrixWindow, Retention: 2 * matrixWindow, HoldMax: time.Hour, ResultBytesMax: 1 << 20},
	}
	for _, c := range change {
		c(&r)
	}
	return r
}

// withHoldPolicy makes an expired lease put its event in doubt, for an operator to resolve,
// instead of allowing a takeover.
func withHoldPolicy(r *claim.Request) { r.Policy.Hold = true }

func smallResult() *claim.Completion {
	c := claim.Completion{Outcome: claim.Succeeded, ContentType: "text/plain", Body: []byte("done")}.Summed()
	return &c
}

// largeResult is large enough to be stored out of line.
func largeResult() *claim.Completion {
	c := claim.Completion{Outcome: claim.Succeeded, Body: bytes.Repeat([]byte("large "), 2000)}.Summed()
	return &c
}

type storeCall = func(ctx context.Context, s storage.Store, seen claim.Record) ([]claim.Record, error)

type setupStep = func(ctx context.Context, t *testing.T, s storage.Store, clock *storagetest.Clock)

func inSequence(all ...setupStep) setupStep {
	return func(ctx context.Context, t *testing.T, s storage.Store, clock *storagetest.Clock) {
		t.Helper()
		for _, do := range all {
			do(ctx, t, s, clock)
		}
	}
}

// claimStep claims the first key, and a key of another tenant.
func claimStep(change ...func(*claim.Request)) setupStep {
	return func(ctx context.Context, t *testing.T, s storage.Store, _ *storagetest.Clock) {
		t.Helper()
		mustApply(ctx, t, s, []claim.Request{matrixRequest(matrixKeys[0], 1, change...), matrixRequest(matrixKeys[2], 9)}, storage.Store.InsertOrGet)
	}
}

func mustApply[I any](ctx context.Context, t *testing.T, s storage.Store, items []I, call func(storage.Store, context.Context, []I) ([]storage.Found, error)) {
	t.Helper()
	found, err := call(s, ctx, items)
	if err != nil {
		t.Fatalf("prepare: %v", err)
	}
	for i := range found {
		if found[i].Err != nil {
			t.Fatalf("prepare, item %d: %v", i, found[i].Err)
		}
	}
}

func advanceClock(d time.Duration) setupStep {
	return func(_ context.Context, _ *testing.T, _ storage.Store, clock *storagetest.Clock) {
		clock.Advance(d)
	}
}

// ownerTransition is a transition of the first key by its first attempt.
func ownerTransition(kind claim.TransitionKind, seen claim.Record, c *claim.Completion) []claim.Transition {
	return []claim.Transition{{
		Kind: kind, Key: matrixKeys[0], Attempt: attemptID(1), Fence: seen.Fence, Lease: time.Minute, Completion: c,
	}}
}

func transitionStep(kind claim.TransitionKind, c *claim.Completion) setupStep {
	return func(ctx context.Context, t *testing.T, s storage.Store, _ *storagetest.Clock) {
		t.Helper()
		mustApply(ctx, t, s, ownerTransition(kind, readMatrixRecords(t, s)[0], c), storage.Store.Transition)
	}
}

func transitionCall(kind claim.TransitionKind, c *claim.Completion) storeCall {
	return func(ctx context.Context, s storage.Store, seen claim.Record) ([]claim.Record, error) {
		return recordsOf(s.Transition(ctx, ownerTransition(kind, seen, c)))
	}
}

func recordsOf(found []storage.Found, err error) ([]claim.Record, error) {
	var out []claim.Record
	for i := range found {
		if found[i].Err != nil {
			return nil, found[i].Err
		}
		out = append(out, found[i].Record)
	}
	return out, err
}

// swapCall returns a call that changes the first key by compare-and-swap, on the condition that its
// record is still the one that the caller saw.
func swapCall(kind claim.SwapKind, change ...func(*claim.Request)) storeCall {
	return func(ctx context.Context, s storage.Store, seen claim.Record) ([]claim.Record, error) {
		attempt := byte(2)
		if kind == claim.Renew || kind == claim.RecordOwn {
			attempt = 1
		}
		req := matrixRequest(matrixKeys[0], attempt, change...)
		sw := claim.NewSwap(kind, &seen, &req)
		sw.Result = smallResult()
		return recordsOf(s.Replace(ctx, []claim.Swap{sw}))
	}
}

func giveUp(ctx context.Context, s storage.Store, seen claim.Record) ([]claim.Record, error) {
	sw := claim.NewSwap(claim.SaveProgress, &seen, nil)
	sw.Progress, sw.Release = (&claim.Progress{Reported: seen.Attempt, NotBefore: claim.Never}).Encode(), true
	return recordsOf(s.Replace(ctx, []claim.Swap{sw}))
}

// finishStep leaves out the results, which only a resend returns.
func finishStep(ctx context.Context, s storage.Store, seen claim.Record) ([]claim.Record, error) {
	ts := ownerTransition(claim.SaveSteps, seen, nil)
	ts[0].Steps = &claim.StepChange{Reports: []claim.StepReport{{Name: "charge", Status: claim.StepFinished, Result: []byte("1")}}, ResultBytesMax: 1}
	records, err := recordsOf(s.Transition(ctx, ts))
	for i := range records {
		records[i].StepResults = nil
	}
	return records, err
}

func extendRetention(ctx context.Context, s storage.Store, seen claim.Record) ([]claim.Record, error) {
	return recordsOf(s.Replace(ctx, []claim.Swap{claim.NewRetain(&seen, 2*seen.Policy.Window, 2*seen.Policy.Retention)}))
}

// sweepAll sweeps every shard to its end.
func sweepAll(ctx context.Context, s storage.Store, _ claim.Record) ([]claim.Record, error) {
	return sweepShards(ctx, s, false)
}

// previewAll is a dry run of sweepAll.
func previewAll(ctx context.Context, s storage.Store, _ claim.Record) ([]claim.Record, error) {
	return sweepShards(ctx, s, true)
}

func sweepShards(ctx context.Context, s storage.Store, dry bool) ([]claim.Record, error) {
	stats, err := s.Stats(ctx)
	if err != nil {
		return nil, err
	}
	for shard := range stats.Shards {
		sw := storage.Sweep{Shard: shard, Limit: 10, DryRun: dry}
		for {
			swept, err := s.Sweep(ctx, sw)
			if err != nil {
				return nil, err
			}
			if sw.Cursor = swept.Cursor; sw.Cursor == nil {
				break
			}
		}
	}
	return nil, nil
}

func insertAll(ctx context.Context, s storage.Store, _ claim.Record) ([]claim.Record, error) {
	return recordsOf(s.InsertOrGet(ctx, []claim.Request{
		matrixRequest(matrixKeys[0], 1), matrixRequest(matrixKeys[1], 1, withResult(largeResult())), matrixRequest(matrixKeys[2], 1, withResult(smallResult())),
	}))
}

// insertOneConsumer claims two keys of one consumer, one of them with an event time.
func insertOneConsumer(ctx context.Context, s storage.Store, _ claim.Record) ([]claim.Record, error) {
	timed := func(r *claim.Request) {
		r.EventTime = claim.FromTime(storagetest.Start)
	}
	return recordsOf(s.InsertOrGet(ctx, []claim.Request{matrixRequest(matrixKeys[1], 1, timed), matrixRequest(matrixKeys[0], 1)}))
}

// insertOptimistically claims enough keys for an optimistic insert, which assumes that all are new.
// It first clears any backoff from an earlier call.
func insertOptimistically(ctx context.Context, s storage.Store, _ claim.Record) ([]claim.Record, error) {
	if s, ok := s.(*sqlstore.Store); ok {
		s.SetOptimistic(true)
	}
	return recordsOf(s.InsertOrGet(ctx, optimisticRequests(1)))
}

func insertOne(ctx context.Context, s storage.Store, _ claim.Record) ([]claim.Record, error) {
	if s, ok := s.(*sqlstore.Store); ok {
		s.SetOptimistic(true)
	}
	return recordsOf(s.InsertOrGet(ctx, []claim.Request{matrixRequest(matrixKeys[0], 1)}))
}

// completeWithAMiss completes the first key, and the second, which it does not own.
func completeWithAMiss(ctx context.Context, s storage.Store, seen claim.Record) ([]claim.Record, error) {
	ts := append(ownerTransition(claim.Complete, seen, smallResult()), claim.Transition{Kind: claim.Complete, Key: matrixKeys[1], Attempt: attemptID(9), Completion: smallResult()})
	found, err := s.Transition(ctx, ts)
	if err == nil && errors.Is(found[1].Err, storage.ErrUnknown) {
		found = found[:1] // after a resend, a miss proves nothing
	}
	return recordsOf(found, err)
}

func listAll(ctx context.Context, s storage.Store, _ claim.Record) ([]claim.Record, error) {
	page, err := s.List(ctx, storage.List{Tenant: 1, Limit: 10, Filter: storage.ListFilter{AttemptsMin: 1}})
	return page.Records, err
}

// optimisticRequests claims the first two keys and ten that no other operation uses.
func optimisticRequests(attempt byte) []claim.Request {
	reqs := []claim.Request{matrixRequest(matrixKeys[1], attempt), matrixRequest(matrixKeys[0], attempt)}
	for i := range 10 {
		reqs = append(reqs, matrixRequest(claim.Key{Tenant: 1, Consumer: "c", EventID: fmt.Sprint("fresh ", i)}, attempt))
	}
	return reqs
}

// withResult turns a request into a one-shot claim, which is completed with c at once.
func withResult(c *claim.Completion) func(*claim.Request) {
	return func(r *claim.Request) { r.Record = c }
}

func getAll(ctx context.Context, s storage.Store, _ claim.Record) ([]claim.Record, error) {
	return recordsOf(s.Get(ctx, matrixKeys))
}

func listInProgress(ctx context.Context, s storage.Store, _ claim.Record) ([]claim.Record, error) {
	page, err := s.List(ctx, storage.List{Tenant: 1, Limit: 10, States: []claim.State{claim.InProgress}})
	return page.Records, err
}

// lapsedAll scans for expired leases, one row at a time, up to the first shard that has any.
func lapsedAll(ctx context.Context, s storage.Store, _ claim.Record) ([]claim.Record, error) {
	stats, err := s.Stats(ctx)
	if err != nil {
		return nil, err
	}
	var out []claim.Record
	for shard := 0; shard < stats.Shards && len(out) == 0; shard++ {
		for step := (storage.LapseStep{Shard: shard, Limit: 1}); ; {
			lapses, err := s.Lapsed(ctx, step)
			if err != nil {
				return nil, err
			}
			out = append(out, lapses.Records...)
			if step.Cursor = lapses.Cursor; step.Cursor == nil {
				break
			}
		}
	}
	return out, nil
}

func scanAll(ctx context.Context, s storage.Store, _ claim.Record) ([]claim.Record, error) {
	keys := map[claim.Key]bool{}
	err := s.Scan(ctx, func(k claim.Key) error { keys[k] = true; return nil })
	var out []claim.Record
	for _, k := range matrixKeys {
		if keys[k] {
			out = append(out, claim.Record{Key: k})
		}
	}
	return out, err
}

// tallyAll counts the first tenant's records. It encodes the counts as a record, for comparison.
func tallyAll(ctx context.Context, s storage.Store, _ claim.Record) ([]claim.Record, error) {
	var sum storage.Counts
	step := storage.TenantStep{Tenant: matrixKeys[0].Tenant, Limit: 10}
	for {
		tallied, err := s.Tally(ctx, step)
		if err != nil {
			return nil, err
		}
		for _, c := range tallied.Counts {
			sum = sum.Plus(c)
		}
		if step.Cursor = tallied.Cursor; step.Cursor == nil {
			return []claim.Record{{Key: matrixKeys[0], Version: sum.Keys, Attempt: uint32(sum.InDoubt), Fence: claim.Fence(sum.Bytes)}}, nil
		}
	}
}

// tallyUnfinished encodes the counts of the first key's consumer as a record, for comparison.
func tallyUnfinished(ctx context.Context, s storage.Store, _ claim.Record) ([]claim.Record, error) {
	k := matrixKeys[0]
	tallied, err := s.Tally(ctx, storage.TenantStep{Tenant: k.Tenant, Limit: 10, Unfinished: true})
	if err != nil {
		return nil, err
	}
	c := tallied.Counts[k.Consumer]
	return []claim.Record{{Key: k, Version: c.Live, Attempt: uint32(c.InDoubt)}}, nil
}

// purgeAll purges the first tenant; the third key belongs to another. It takes one step, so a
// failure happens before anything is deleted.
func purgeAll(ctx context.Context, s storage.Store, _ claim.Record) ([]claim.Record, error) {
	purged, err := s.Purge(ctx, storage.TenantStep{Tenant: matrixKeys[0].Tenant, Limit: storage.TenantStepMax})
	if err == nil && (purged.Cursor != nil || purged.Deleted > 1) {
		err = fmt.Errorf("purge returned %+v, want one record purged in one step", purged)
	}
	return nil, err
}

// completeInOtherTenant completes the grant of the tenant that is not purged.
func completeInOtherTenant(ctx context.Context, t *testing.T, s storage.Store, _ *storagetest.Clock) {
	t.Helper()
	rec := readMatrixRecords(t, s)[2]
	mustApply(ctx, t, s, []claim.Transition{{
		Kind: claim.Complete, Key: rec.Key, Attempt: rec.AttemptID, Fence: rec.Fence, Completion: largeResult(),
	}}, storage.Store.Transition)
}

// supersede grants the first key to a third attempt, which completes it. A late statement from
// the first or second attempt must not change that.
func supersede(ctx context.Context, t *testing.T, s storage.Store, clock *storagetest.Clock) {
	t.Helper()
	clock.Advance(100 * time.Hour)
	req := matrixRequest(matrixKeys[0], 3)
	answers, err := storagetest.Claim(ctx, s, []claim.Request{req})
	if err != nil {
		t.Fatalf("supersede: %v", err)
	}
	if answers[0].Decision != claim.Granted {
		return // in doubt: only an operator can resolve it
	}
	clock.Advance(time.Second)
	replies, err := storagetest.Move(ctx, s, []claim.Transition{{
		Kind: claim.Complete, Key: req.Key, Attempt: req.Attempt, Fence: answers[0].Fence, Completion: smallResult(),
	}})
	if err != nil || replies[0].Status != claim.OK {
		t.Fatalf("supersede: %+v, %v", replies, err)
	}
}

// operations maps the name of each statement's file to an operation that sends it.
func operations() map[string]operation {
	expireLease, nothing := advanceClock(matrixLease), func(context.Context, *testing.T, storage.Store, *storagetest.Clock) {}
	inDoubt := inSequence(claimStep(withHoldPolicy), expireLease)
	finished := func(c *claim.Completion) setupStep { return inSequence(claimStep(), transitionStep(claim.Complete, c)) }
	return map[string]operation{
		"insert":           {prepare: nothing, call: insertAll, beforeLateDelivery: supersede},
		"insert_fresh":     {prepare: nothing, call: insertOptimistically, beforeLateDelivery: supersede, recoversByReading: true},
		"insert_one":       {prepare: nothing, call: insertOne, beforeLateDelivery: supersede},
		"get":              {prepare: finished(smallResult()), call: getAll, reads: true},
		"bodies":           {prepare: finished(largeResult()), call: getAll, reads: true},
		"body_put":         {prepare: claimStep(), call: transitionCall(claim.Complete, largeResult()), beforeLateDelivery: supersede},
		"body_delete":      {prepare: finished(largeResult()), call: swapCall(claim.Forget), beforeLateDelivery: supersede},
		"complete":         {prepare: claimStep(), call: completeWithAMiss, beforeLateDelivery: supersede},
		"complete_one":     {prepare: claimStep(), call: transitionCall(claim.Complete, smallResult()), beforeLateDelivery: supersede},
		"extend":           {prepare: claimStep(), call: transitionCall(claim.Extend, nil), beforeLateDelivery: supersede, onlyBumpsVersion: true},
		"release":          {prepare: claimStep(), call: transitionCall(claim.Release, nil), beforeLateDelivery: supersede},
		"abandon":          {prepare: claimStep(), call: transitionCall(claim.Abandon, nil), beforeLateDelivery: supersede},
		"begin_anew":       {prepare: inSequence(finished(largeResult()), advanceClock(time.Hour)), call: swapCall(claim.BeginAnew), beforeLateDelivery: supersede},
		"take_over":        {prepare: inSequence(claimStep(), expireLease), call: swapCall(claim.TakeOver), beforeLateDelivery: supersede},
		"basis":            {prepare: inSequence(claimStep(), expireLease), call: swapCall(claim.TakeOver, func(r *claim.Request) { r.Basis = &claim.Basis{} }), beforeLateDelivery: supersede},
		"renew":            {prepare: inSequence(claimStep(), expireLease), call: swapCall(claim.Renew), beforeLateDelivery: supersede},
		"record_own":       {prepare: claimStep(), call: swapCall(claim.RecordOwn, withResult(smallResult())), beforeLateDelivery: supersede},
		"put_in_doubt":     {prepare: inDoubt, call: swapCall(claim.PutInDoubt), beforeLateDelivery: supersede},
		"resolve_complete": {prepare: inDoubt, call: swapCall(claim.ResolveComplete), beforeLateDelivery: supersede},
		"resolve_retry":    {prepare: inDoubt, call: swapCall(claim.ResolveRetry), beforeLateDelivery: supersede},
		"save_progress":    {prepare: claimStep(), call: giveUp, beforeLateDelivery: supersede},
		"save_steps":       {prepare: claimStep(), call: finishStep, beforeLateDelivery: supersede},
		"forget":           {prepare: finished(smallResult()), call: swapCall(claim.Forget), beforeLateDelivery: supersede},
		"slide":            {prepare: inSequence(finished(largeResult()), advanceClock(matrixLease)), call: swapCall(claim.Slide), beforeLateDelivery: supersede},
		"redate":           {prepare: claimStep(), call: swapCall(claim.Redate), beforeLateDelivery: supersede}, // matches no row here; TestStorePassesTheClockJumpSuite applies it
		"retain":           {prepare: finished(largeResult()), call: extendRetention, beforeLateDelivery: supersede},
		"purge_before":     {prepare: finished(largeResult()), call: purgeAll, beforeLateDelivery: completeInOtherTenant},
		"sweep_scan":       {prepare: inSequence(finished(smallResult()), advanceClock(time.Hour)), call: previewAll, reads: true},
		"sweep_oldest":     {prepare: inSequence(finished(smallResult()), advanceClock(time.Hour)), call: previewAll, reads: true},
		"ready": {prepare: claimStep(), reads: true, call: func(ctx context.Context, s storage.Store, _ claim.Record) ([]claim.Record, error) {
			return nil, s.Ready(ctx)
		}},
		"sweep_delete":    {prepare: inSequence(finished(largeResult()), advanceClock(time.Hour)), call: sweepAll, beforeLateDelivery: supersede},
		"lapsed":          {prepare: inDoubt, call: lapsedAll, reads: true},
		"gap_monitored":   {prepare: inDoubt, call: tallyUnfinished, reads: true, recoversByReading: true},
		"gap_regrant":     {prepare: claimStep(), call: listInProgress, reads: true, recoversByReading: true},
		"list":            {prepare: claimStep(), call: listAll, reads: true},
		"list_unfinished": {prepare: claimStep(), call: listInProgress, reads: true},
		"list_horizon":    {prepare: claimStep(), call: listAll, reads: true},
		"tally":           {prepare: inDoubt, call: tallyAll, reads: true},
		"tally_in_doubt":  {prepare: inDoubt, call: tallyUnfinished, reads: true},
		"tally_leases":    {prepare: inDoubt, call: tallyUnfinished, reads: true},
		"purge":           {prepare: finished(largeResult()), call: purgeAll, beforeLateDelivery: completeInOtherTenant},
		"purge_bodies":    {prepare: finished(largeResult()), call: purgeAll, beforeLateDelivery: completeInOtherTenant},
		"scan":            {prepare: claimStep(), call: scanAll, reads: true},
		"clock":           {prepare: claimStep(), call: listInProgress, reads: true},
		"size": {prepare: claimStep(), reads: true, call: func(ctx context.Context, s storage.Store, _ claim.Record) ([]claim.Record, error) {
			_, err := s.Stats(ctx)
			return nil, err
		}},

		"purge_bodies_before": {prepare: finished(largeResult()), call: purgeAll, beforeLateDelivery: completeInOtherTenant},
	}
}
