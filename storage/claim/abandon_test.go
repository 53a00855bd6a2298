package claim

import "testing"

// A client abandons an attempt whose handler never ran, such as after a lost reply. That releases
// the attempt's grant, if it has one.

// Restored is the time of a restore from a backup. A record that was unfinished before it gets
// TooOld, because the event may have completed in the lost history.
func TestAbandonDoesNotUnlockARestoredRecord(t *testing.T) {
	t.Parallel()
	first, next := claimBy(AttemptID{1}), claimBy(AttemptID{2})
	rec := Fresh(&first, t0, 0)
	next.Restored = t0 + 1
	abandon := Transition{Kind: Abandon, Key: rec.Key, Attempt: rec.AttemptID}
	rec, _, _ = abandon.Apply(&rec, t0+2)
	if step := Decide(&rec, &next, t0+3); rec.State != Released || step.Answer.Decision != TooOld {
		t.Errorf("state %s, next claim %+v; want Released and TooOld", rec.State, step)
	}
}

func TestAbandonReportsAnExpiredRecordAsAbsent(t *testing.T) {
	t.Parallel()
	first := claimBy(AttemptID{1})
	first.Record = result("done")
	rec := Fresh(&first, t0, 0)
	abandon := Transition{Kind: Abandon, Key: rec.Key, Attempt: AttemptID{2}}
	for at, want := range map[Time]State{rec.ExpiresAt - 1: Completed, rec.ExpiresAt: Absent} {
		if _, changed, reply := abandon.Apply(&rec, at); changed || reply.State != want {
			t.Errorf("changed %t, state %s, want %s", changed, reply.State, want)
		}
	}
}

// A Run is an execution of the handler while the service was unavailable, which a client reports
// afterward. Reconcile stores its result (RunRecorded), unless an earlier attempt may also have run
// the handler (MayRunTwice).
func TestRunIsRecordedOverAnAbandonedAttemptUnlessALeaseExpired(t *testing.T) {
	t.Parallel()
	first, run := claimBy(AttemptID{1}), Run{Claim: claimBy(AttemptID{2}), Evidence: Ran}
	run.Claim.Record = result("ran")
	for _, c := range []struct {
		attempt uint32   // the number of the abandoned attempt
		cause   Takeover // how the attempt before it ended
		want    Settlement
	}{
		{1, NoTakeover, RunRecorded},
		{2, AttemptReleased, RunRecorded},
		{2, LeaseLapsed, MayRunTwice},
		{3, AttemptReleased, MayRunTwice}, // the first attempt's lease may have expired
	} {
		rec := Fresh(&first, t0, 0)
		rec.Attempt, rec.Takeover = c.attempt, c.cause
		abandon := Transition{Kind: Abandon, Key: rec.Key, Attempt: rec.AttemptID}
		rec, _, _ = abandon.Apply(&rec, t0+1)
		if got := run.Reconcile(&rec, t0+2); got.Settlement != c.want || got.Writes() != (c.want == RunRecorded) {
			t.Errorf("case %+v: Reconcile = %+v, want the case's settlement, with a write only for RunRecorded", c, got)
		}
	}
}
