package warifu

import "testing"

// The background resend can be refused after the step has returned. The consumer loop must then not release the grant.
func TestLaterRefusalOfAResultMakesTheRunsOutcomeUnknown(t *testing.T) {
	for kind, want := range map[error]bool{ErrInvalid: true, ErrStale: false} {
		run := &stepRun{}
		run.saver().mu.refusal = notAppliedError(opSave, kind)
		if got := run.summary().unknown; got != want {
			t.Errorf("after %v: unknown = %t, want %t", kind, got, want)
		}
	}
}
