package historysvc

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/storage/claim"
)

// namedStepsMax limits the steps that one sentence names. The record lists all.
const namedStepsMax = 5

// stepDoubtSentence describes a record in doubt, if its steps are the reason.
func stepDoubtSentence(r *claim.Record) string {
	switch doubt.Reason(r) {
	case doubt.StepOpen:
		return fmt.Sprintf("%s in doubt: attempt %d ended without saving an outcome. An operator must resolve or retry each open step.",
			stepsSubject(r, claim.StepStarted, "is", "are"), r.Attempt)
	case doubt.HalfDone:
		return "The event is in doubt because it reached its expiry half done. Retry the claim and deliver the event again to run the remaining steps."
	case doubt.LeaseLost, doubt.AtCap:
	}
	return ""
}

// stepsSentence says how far the event's steps have come.
func (e *event) stepsSentence() string {
	r := &e.record
	finished, open := stepsSubject(r, claim.StepFinished, "has", "have"), stepsSubject(r, claim.StepStarted, "has", "have")
	var sentences []string
	if finished != "" && r.State != claim.Completed {
		sentences = append(sentences, finished+" finished, and will not run again.")
	}
	if open != "" && r.Effective(e.now) != claim.InDoubt {
		sentences = append(sentences, open+" started, and no outcome is saved.")
	}
	return strings.Join(sentences, " ")
}

// stepsSubject returns the start of a sentence, such as `Step "charge" is`, or "" if no step has the status.
func stepsSubject(r *claim.Record, status claim.StepStatus, singular, plural string) string {
	names := r.StepNames(status)
	for i, name := range names {
		names[i] = strconv.Quote(name)
	}
	switch n := len(names); {
	case n == 0:
		return ""
	case n == 1:
		return "Step " + names[0] + " " + singular
	case n > namedStepsMax:
		names = append(names[:namedStepsMax], fmt.Sprintf("%d more", n-namedStepsMax))
	}
	last := len(names) - 1
	return "Steps " + strings.Join(names[:last], ", ") + " and " + names[last] + " " + plural
}
