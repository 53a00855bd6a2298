package sqlstore_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/sqlstore/mitm"
	"github.com/warifu/warifu/storage/storagetest"
)

// statementFault has a store behind a proxy that injects a fault into one statement, and a direct
// store on the same schema.
type statementFault struct {
	direct, proxied storage.Store
	clock           *storagetest.Clock
	faultsLeft      atomic.Int64
	faultsInjected  atomic.Int64
	// beforeRetry is called once, between a failed try and the next.
	beforeRetry atomic.Pointer[func()]
}

func newStatementFault(t *testing.T, statement string, f mitm.Fault) *statementFault {
	t.Helper()
	url, sql := cleanSchema(t), sqlstore.StatementSQL(statement, sqlstore.Postgres)
	d := &statementFault{clock: storagetest.NewClock(storagetest.Start)}
	_, through := startProxy(t, url, sqlstore.Postgres, mitm.Config{Decide: func(trip mitm.Trip) mitm.Fault {
		if !slices.Contains(trip.SQL, sql) || d.faultsLeft.Add(-1) < 0 {
			return mitm.Fault{}
		}
		d.faultsInjected.Add(1)
		return f
	}})
	d.direct = openStore(t, url, d.clock, time.Hour, nil)
	d.proxied = openStore(t, through, d.clock, time.Hour, func(c *sqlstore.Config) {
		c.Rand = func() float64 {
			if do := d.beforeRetry.Swap(nil); do != nil {
				(*do)()
			}
			return 0
		}
	})
	return d
}

// storeLargeAndLiveRecords stores a completed record whose result is out of line, and a live grant.
func storeLargeAndLiveRecords(t *testing.T, s storage.Store) (outOfLine, live claim.Record) {
	t.Helper()
	mustApply(t.Context(), t, s, []claim.Request{
		matrixRequest(matrixKeys[0], 1, withResult(largeResult())), matrixRequest(matrixKeys[1], 1),
	}, storage.Store.InsertOrGet)
	all := readMatrixRecords(t, s)
	return all[0], all[1]
}

// The second read, which fetches an out-of-line result, fails. A call that writes must return
// ErrUnknown for that item, because ErrUnavailable would mean that nothing was applied.
func TestFailedBodyReadFailsOnlyItsOwnItem(t *testing.T) {
	t.Parallel()
	move := func(kind claim.TransitionKind, r claim.Record) claim.Transition {
		return claim.Transition{Kind: kind, Key: r.Key, Attempt: r.AttemptID, Fence: r.Fence, Lease: time.Hour, Completion: smallResult()}
	}
	for name, c := range map[string]struct {
		call       func(ctx context.Context, s storage.Store, outOfLine, live claim.Record) ([]storage.Found, error)
		wantErr    error       // for the item whose result cannot be read
		otherState claim.State // the expected state of the other item
		otherIndex int         // the other item's index in matrixKeys
	}{
		"insert": {func(ctx context.Context, s storage.Store, _, _ claim.Record) ([]storage.Found, error) {
			return s.InsertOrGet(ctx, []claim.Request{matrixRequest(matrixKeys[0], 2), matrixRequest(matrixKeys[2], 2)})
		}, storage.ErrUnknown, claim.InProgress, 2},
		"transition": {func(ctx context.Context, s storage.Store, outOfLine, live claim.Record) ([]storage.Found, error) {
			return s.Transition(ctx, []claim.Transition{move(claim.Complete, outOfLine), move(claim.Complete, live)})
		}, storage.ErrUnknown, claim.Completed, 1},
		"transitions of several kinds": {func(ctx context.Context, s storage.Store, outOfLine, live claim.Record) ([]storage.Found, error) {
			return s.Transition(ctx, []claim.Transition{move(claim.Extend, outOfLine), move(claim.Complete, live)})
		}, storage.ErrUnknown, claim.Completed, 1},
		"swaps of several kinds": {func(ctx context.Context, s storage.Store, outOfLine, live claim.Record) ([]storage.Found, error) {
			req := matrixRequest(outOfLine.Key, 2)
			return s.Replace(ctx, []claim.Swap{claim.NewSwap(claim.TakeOver, &outOfLine, &req), claim.NewSwap(claim.ResolveRetry, &live, nil)})
		}, storage.ErrUnknown, claim.Released, 1},
		"get": {func(ctx context.Context, s storage.Store, outOfLine, live claim.Record) ([]storage.Found, error) {
			return s.Get(ctx, []claim.Key{outOfLine.Key, live.Key})
		}, storage.ErrUnavailable, claim.InProgress, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newStatementFault(t, "bodies", mitm.Fault{Kind: mitm.DropBefore})
			outOfLine, live := storeLargeAndLiveRecords(t, d.direct)
			d.faultsLeft.Store(everyTry)
			found, err := c.call(t.Context(), d.proxied, outOfLine, live)
			if err != nil || len(found) != 2 {
				t.Fatalf("%d items, %v; want 2 items and no error", len(found), err)
			}
			if d.faultsInjected.Load() == 0 {
				t.Fatal("the call never tried to read the result")
			}
			for _, sentinel := range []error{storage.ErrUnknown, storage.ErrUnavailable} {
				if got := found[0].Err; errors.Is(got, sentinel) != errors.Is(sentinel, c.wantErr) {
					t.Errorf("error of the item with the unreadable result = %v, want %v", got, c.wantErr)
				}
			}
			stored := readMatrixRecords(t, d.direct)[c.otherIndex]
			if found[1].Err != nil || found[1].Record.State != c.otherState || !storagetest.SameRecord(found[1].Record, stored) {
				t.Errorf("the other item = %+v\nwant its new state, as stored: %+v", found[1], stored)
			}
		})
	}
}

// resendCase is a call whose response is lost, and what another client does before the resend.
type resendCase struct {
	statement string
	call      func(ctx context.Context, s storage.Store, seen claim.Record) ([]storage.Found, error)
	// interfere changes the record so that it no longer shows the call's effect.
	interfere func(ctx context.Context, s storage.Store) error
	wantState claim.State // without interference
}

func resendCases() map[string]resendCase {
	move := func(kind claim.TransitionKind) func(context.Context, storage.Store, claim.Record) ([]storage.Found, error) {
		return func(ctx context.Context, s storage.Store, seen claim.Record) ([]storage.Found, error) {
			return s.Transition(ctx, ownerTransition(kind, seen, smallResult()))
		}
	}
	return map[string]resendCase{
		"resolve retry": {"resolve_retry", func(ctx context.Context, s storage.Store, seen claim.Record) ([]storage.Found, error) {
			return s.Replace(ctx, []claim.Swap{claim.NewSwap(claim.ResolveRetry, &seen, nil)})
		}, swapAsSecondAttempt(claim.TakeOver), claim.Released},
		"release": {"release", move(claim.Release), swapAsSecondAttempt(claim.TakeOver), claim.Released},
		"release, and its owner completes": {"release", move(claim.Release), func(ctx context.Context, s storage.Store) error {
			found, err := s.Get(ctx, matrixKeys[:1])
			if err != nil {
				return err
			}
			_, err = s.Transition(ctx, ownerTransition(claim.Complete, found[0].Record, smallResult()))
			return err
		}, claim.Released},
		"complete": {"complete_one", move(claim.Complete), func(ctx context.Context, s storage.Store) error {
			return errors.Join(swapAsSecondAttempt(claim.Forget)(ctx, s), swapAsSecondAttempt(claim.BeginAnew)(ctx, s))
		}, claim.Completed},
	}
}

// swapAsSecondAttempt reads the first key and swaps it.
func swapAsSecondAttempt(kind claim.SwapKind) func(context.Context, storage.Store) error {
	return func(ctx context.Context, s storage.Store) error {
		found, err := s.Get(ctx, matrixKeys[:1])
		if err != nil {
			return err
		}
		req := matrixRequest(matrixKeys[0], 2)
		found, err = s.Replace(ctx, []claim.Swap{claim.NewSwap(kind, &found[0].Record, &req)})
		if err == nil && !found[0].Applied {
			err = fmt.Errorf("swap %d is not applied to %+v", kind, found[0].Record)
		}
		return err
	}
}

// The store resends a call whose response was lost. If the record is untouched, it shows that the
// call was applied exactly once. If another client has changed it, the outcome is unknown.
func TestResendIsUnknownIfAnotherClientChangedTheRecord(t *testing.T) {
	t.Parallel()
	for name, r := range resendCases() {
		for _, f := range []mitm.Kind{mitm.DropAfter, mitm.DropBefore} {
			for _, interfere := range []bool{true, false} {
				if f == mitm.DropBefore && interfere {
					continue // the grant is still live, so it cannot be taken over
				}
				t.Run(fmt.Sprintf("%s, %s, interference %v", name, mitm.Fault{Kind: f}, interfere), func(t *testing.T) {
					t.Parallel()
					d := newStatementFault(t, r.statement, mitm.Fault{Kind: f})
					d.resend(t, r, interfere)
				})
			}
		}
	}
}

// resend makes r's call with one fault. DropAfter breaks the connection after the statement has
// run, and DropBefore before.
func (d *statementFault) resend(t *testing.T, r resendCase, interfere bool) {
	t.Helper()
	ctx := t.Context()
	claimStep()(ctx, t, d.direct, d.clock)
	seen := readMatrixRecords(t, d.direct)[0]
	if interfere {
		do := func() {
			if err := r.interfere(ctx, d.direct); err != nil {
				t.Errorf("interfere: %v", err)
			}
		}
		d.beforeRetry.Store(&do)
	}
	d.faultsLeft.Store(1)
	found, err := r.call(ctx, d.proxied, seen)
	if err != nil || d.faultsInjected.Load() != 1 || d.beforeRetry.Load() != nil {
		t.Fatalf("%d faults injected, err = %v; want 1 and no error", d.faultsInjected.Load(), err)
	}
	if interfere {
		if !errors.Is(found[0].Err, storage.ErrUnknown) || found[0].Applied || found[0].Record.State != claim.Absent {
			t.Errorf("item after interference = %+v, want %v", found[0], storage.ErrUnknown)
		}
		return
	}
	stored := readMatrixRecords(t, d.direct)[0]
	if found[0].Err != nil || found[0].Record.State != r.wantState || !storagetest.SameRecord(found[0].Record, stored) {
		t.Errorf("item = %+v\nwant its new state, as stored: %+v", found[0], stored)
	}
	if stored.Version != seen.Version+1 {
		t.Errorf("applied %d times, want once", stored.Version-seen.Version)
	}
}

// One completion is applied. The other is for an unclaimed key and so matches no row, and the read
// that would explain why fails.
func TestMissedCompletionFailsAlone(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	d := newStatementFault(t, "get", mitm.Fault{Kind: mitm.Refuse, Code: "42501"})
	claimStep()(ctx, t, d.direct, d.clock)
	ts := ownerTransition(claim.Complete, readMatrixRecords(t, d.direct)[0], smallResult())
	ts = append(ts, claim.Transition{Kind: claim.Complete, Key: matrixKeys[1], Attempt: attemptID(9), Completion: smallResult()})
	d.faultsLeft.Store(everyTry)
	found, err := d.proxied.Transition(ctx, ts)
	if err != nil {
		t.Fatal(err)
	}
	if !found[0].Applied || !storagetest.SameRecord(found[0].Record, readMatrixRecords(t, d.direct)[0]) {
		t.Errorf("first completion = %+v, want applied", found[0])
	}
	if !errors.Is(found[1].Err, storage.ErrUnknown) || errors.Is(found[1].Err, storage.ErrUnavailable) {
		t.Errorf("second completion = %+v, want ErrUnknown", found[1])
	}
}

// A batch has a completion and an extension. Every try of the completion fails at commit, after
// its rows were returned.
func TestFailingTransitionKindDoesNotFailOtherKinds(t *testing.T) {
	t.Parallel()
	l := newFaultFixture(t, sqlstore.Postgres)
	c := &faultCase{faultFixture: l, sql: sqlstore.StatementSQL("complete_one", sqlstore.Postgres), fault: mitm.Fault{Kind: mitm.RefuseAtSync, Code: "40001"}}
	ctx := t.Context()
	reqs := []claim.Request{matrixRequest(matrixKeys[0], 1), matrixRequest(matrixKeys[1], 1)}
	found, err := l.direct.InsertOrGet(ctx, reqs)
	if err != nil {
		t.Fatal(err)
	}
	var ts []claim.Transition
	for i := range found {
		ts = append(ts, claim.Transition{Kind: claim.Complete, Key: reqs[i].Key, Attempt: reqs[i].Attempt, Fence: found[i].Record.Fence, Completion: largeResult()})
	}
	ts[1].Kind, ts[1].Lease = claim.Extend, matrixLease
	c.faultsLeft.Store(everyTry)
	l.current.Store(c)
	moved, err := l.proxied.Transition(ctx, ts)
	if err != nil {
		t.Fatal(err)
	}
	if !errors.Is(moved[0].Err, storage.ErrUnknown) || moved[1].Err != nil || !moved[1].Applied {
		t.Errorf("completion = %+v, want ErrUnknown\nextension = %+v, want applied", moved[0], moved[1])
	}
}
