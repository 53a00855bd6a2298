package claimsvc

import (
	"context"
	"errors"
	"fmt"
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
)

// To fail open is to let the handler run without deduplication instead of returning an error.
// Failing open also needs the FAIL_OPEN policy, a client that allows it, and a connected caller.
func TestFailsOpenOnlyOnAStoreOutageWithNothingKnownOfTheKey(t *testing.T) {
	t.Parallel()
	const overloaded = warifuv1.Reason_REASON_OVERLOADED
	for _, row := range []struct {
		err        error
		failsOpen  bool
		reason     warifuv1.Reason // of the error that a fail-closed claim returns
		notApplied bool            // whether that error promises that nothing was written
	}{
		{storage.ErrUnavailable, true, warifuv1.Reason_REASON_STORE_UNAVAILABLE, true},
		{apierr.BreakerOpen(0), true, warifuv1.Reason_REASON_STORE_UNAVAILABLE, true},
		{storage.ErrUnknown, true, warifuv1.Reason_REASON_OUTCOME_UNKNOWN, false},
		{storage.ErrDamaged, true, warifuv1.Reason_REASON_INTERNAL, false},
		{errUnrecorded, true, warifuv1.Reason_REASON_RESTORED, true},

		// The store failed after it had seen a record of the key, so the event may be a duplicate.
		{storage.KeySeen(storage.ErrUnavailable), false, overloaded, true},
		{storage.KeySeen(apierr.BreakerOpen(0)), false, overloaded, true},
		{storage.KeySeen(storage.ErrUnknown), false, overloaded, false},
		{storage.KeySeen(storage.ErrDamaged), false, overloaded, false},
		{storage.KeySeen(storage.ErrClosed), false, overloaded, true},
		{storage.KeySeen(storage.ErrClockSuspect), false, warifuv1.Reason_REASON_CLOCK_SUSPECT, true},
		{storage.KeySeen(apierr.ErrRestored), false, warifuv1.Reason_REASON_RESTORED, true},
		{storage.ErrNotDurable, false, overloaded, false},

		// The store is up.
		{storage.ErrBusy, false, overloaded, true},
		{errors.Join(storage.ErrUnknown, storage.ErrBusy), false, overloaded, false},
		{storage.ErrFull, false, warifuv1.Reason_REASON_STORE_FULL, true},
		{errors.Join(storage.ErrUnknown, storage.ErrFull), false, warifuv1.Reason_REASON_STORE_FULL, false},
		{storage.ErrClockSuspect, false, warifuv1.Reason_REASON_CLOCK_SUSPECT, true},
		{apierr.ErrRestored, false, warifuv1.Reason_REASON_RESTORED, true},
		{apierr.ErrRestoreProvisional, false, warifuv1.Reason_REASON_RESTORED, true},

		// The store is not the cause.
		{arbiter.ErrOverloaded, false, overloaded, true},
		{arbiter.ErrNotSent, false, warifuv1.Reason_REASON_CANCELED, true},
		{context.Canceled, false, warifuv1.Reason_REASON_CANCELED, true},
		{context.DeadlineExceeded, false, warifuv1.Reason_REASON_DEADLINE_EXCEEDED, true},
		{storage.ErrClosed, false, warifuv1.Reason_REASON_SHUTTING_DOWN, true},
		{tenant.ErrUnknownConsumer, false, warifuv1.Reason_REASON_UNKNOWN_CONSUMER, true},
		{storage.ErrRepeatedKey, false, warifuv1.Reason_REASON_INTERNAL, false},
		{errors.New("unclassified"), false, warifuv1.Reason_REASON_INTERNAL, false},
	} {
		err := fmt.Errorf("claim: %w", row.err)
		if got := failsOpen(failedClaim{err: err, policy: tenant.FailOpen}); got != row.failsOpen {
			t.Errorf("%v: failsOpen = %t, want %t", err, got, row.failsOpen)
		}
		if f := apierr.ForWrite(err); f.Reason != row.reason || f.NotApplied() != row.notApplied {
			t.Errorf("%v: reason %v, not applied = %t; want %v, %t", err, f.Reason, f.NotApplied(), row.reason, row.notApplied)
		}
		gone := failedClaim{err: err, policy: tenant.FailOpen, callerGone: true}
		timedOut := gone
		timedOut.waited = timeoutMin
		want := row.failsOpen || errors.Is(err, arbiter.ErrNotSent) && !errors.Is(err, storage.ErrKeySeen)
		if mayRunUnanswered(gone) || mayRunUnanswered(timedOut) != want {
			t.Errorf("%v: journaled after a cancellation = %t and after a timeout = %t, want false and %t",
				err, mayRunUnanswered(gone), mayRunUnanswered(timedOut), want)
		}
		for _, c := range []failedClaim{
			{err: err, policy: tenant.FailClosed},
			{err: err, policy: tenant.FailOpen, clientClosed: true},
			{err: err, policy: tenant.FailOpen, callerGone: true},
		} {
			if failsOpen(c) {
				t.Errorf("%+v fails open, want it to fail closed", c)
			}
		}
	}
}
