package claim

import "testing"

func TestAbandonDoesNotUnlockARestoredRecord(t *testing.T) {
	t.Parallel()
	first, next := ask(AttemptID{1}), ask(AttemptID{2})
	rec := Fresh(&first, t0, 0)
	next.Restored = t0 + 1
	abandon := Transition{Kind: Abandon, Key: rec.Key, Attempt: rec.AttemptID}
	rec, _, _ = abandon.Apply(&rec, t0+2)
	if step := Decide(&rec, &next, t0+3); rec.State != Released || step.Answer.Decision != TooOld {
		t.Errorf("%s, then %+v", rec.State, step)
	}
}

func TestAbandonReportsAnExpiredRecordAsAbsent(t *testing.T) {
	t.Parallel()
	first := ask(AttemptID{1})
	first.Record = result("done")
	rec := Fresh(&first, t0, 0)
	abandon := Transition{Kind: Abandon, Key: rec.Key, Attempt: AttemptID{2}}
	for at, want := range map[Time]State{rec.ExpiresAt - 1: Completed, rec.ExpiresAt: Absent} {
		if _, changed, reply := abandon.Apply(&rec, at); changed || reply.State != want {
			t.Errorf("changed %t, state %s, want %s", changed, reply.State, want)
		}
	}
}
