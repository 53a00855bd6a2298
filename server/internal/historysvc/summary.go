package historysvc

import (
	"fmt"
	"slices"
	"strings"

	"github.com/warifu/warifu/server/internal/deliveries"
	"github.com/warifu/warifu/storage/claim"
)

// summary describes the event in a few sentences. Its only client-supplied text is the quoted names of steps.
func (e *event) summary(t *claim.Timeline) string {
	sentences := []string{e.stateSentence(t), e.stepsSentence(), e.crashSentence(), e.nextRunSentence(), causeSentence(&e.record, t)}
	for _, d := range e.deliveries {
		sentences = append(sentences, deliverySentence(&d), observedSentence(&d))
	}
	return strings.Join(slices.DeleteFunc(sentences, func(s string) bool { return s == "" }), " ")
}

func (e *event) stateSentence(t *claim.Timeline) string {
	r := &e.record
	switch r.Effective(e.now) {
	case claim.Absent:
		return "Warifu has no record of this event."
	case claim.InProgress:
		return e.inProgressSentence()
	case claim.InDoubt:
		if sentence := stepDoubtSentence(r); sentence != "" {
			return sentence
		}
		if t.Entries[len(t.Entries)-1].Status == claim.StatusFailed {
			return fmt.Sprintf("Attempt %d failed, and may have had an effect. An operator must resolve the claim.", r.Attempt)
		}
		return fmt.Sprintf("The lease of attempt %d expired, and its outcome is unknown. An operator must resolve the claim.", r.Attempt)
	case claim.Released:
		return releasedSentence(r, t)
	case claim.Forgotten:
		return "An operator forgot the claim. The next delivery counts as a new event."
	case claim.Completed:
		return completedSentence(r, t)
	}
	return ""
}

func (e *event) inProgressSentence() string {
	r := &e.record
	switch {
	case r.Failed() && r.Live(e.now):
		return fmt.Sprintf("Attempt %d has failed, and its lease is left to expire.", r.Attempt)
	case r.Failed():
		return fmt.Sprintf("Attempt %d has failed, and its lease has expired.", r.Attempt)
	case r.Live(e.now):
		return fmt.Sprintf("Attempt %d is running.", r.Attempt)
	case r.InGrace(e.now):
		return fmt.Sprintf("The lease of attempt %d expired during or just after an outage of Warifu. Its worker still has time to report.", r.Attempt)
	}
	return fmt.Sprintf("The lease of attempt %d expired.", r.Attempt)
}

func releasedSentence(r *claim.Record, t *claim.Timeline) string {
	switch {
	case lastVerb(t) == claim.ResolveRetry && r.StepState == claim.StepsFinished:
		return fmt.Sprintf("An operator released attempt %d, so that the event continues.", r.Attempt)
	case lastVerb(t) == claim.ResolveRetry:
		return fmt.Sprintf("An operator released attempt %d for a retry.", r.Attempt)
	case r.Abandoned:
		return fmt.Sprintf("Attempt %d never started, because its worker did not receive the grant.", r.Attempt)
	case claim.DecodeProgress(r.Progress).NotBefore != 0:
		return fmt.Sprintf("Attempt %d has failed, and released the claim.", r.Attempt)
	case t.Partial:
		return fmt.Sprintf("Attempt %d was released, by its worker or by an operator.", r.Attempt)
	}
	return fmt.Sprintf("Attempt %d released the claim.", r.Attempt)
}

func completedSentence(r *claim.Record, t *claim.Timeline) string {
	outcome := ""
	if r.Completion.Outcome == claim.Rejected {
		outcome = " with the outcome REJECTED"
	}
	couldBeInDoubt := r.EndedAt >= r.LeaseUntil && (r.Policy.Hold || r.AtCap())
	switch {
	case lastVerb(t) == claim.ResolveComplete:
		return fmt.Sprintf("An operator resolved the event as completed%s, %s.", outcome, resolvedWhen(r, t))
	case lastVerb(t) == claim.ResolveRetry:
		return fmt.Sprintf("Attempt %d completed the event%s, after an operator had released it for a retry.", r.Attempt, outcome)
	case slices.ContainsFunc(r.Completion.Metadata, func(p claim.Pair) bool { return p.Name == claim.UnprotectedSince }):
		return fmt.Sprintf("A worker completed the event%s without protection during an outage, and reported it later.", outcome)
	case t.Partial && couldBeInDoubt:
		return fmt.Sprintf("The event was completed%s after the lease of attempt %d expired. "+
			"The audit log shows whether an operator resolved it.", outcome, r.Attempt)
	}
	return fmt.Sprintf("Attempt %d completed the event%s.", r.Attempt, outcome)
}

// resolvedWhen says what had become of the latest attempt when an operator completed the event.
func resolvedWhen(r *claim.Record, t *claim.Timeline) string {
	endedAs := func(status claim.AttemptStatus) bool {
		return slices.ContainsFunc(t.Entries, func(e claim.Entry) bool { return e.Fence == r.Fence && e.Status == status })
	}
	retried := slices.ContainsFunc(t.Entries, func(e claim.Entry) bool { return e.Fence == r.Fence && e.Verb == claim.ResolveRetry })
	switch {
	case retried, endedAs(claim.StatusReleased):
		return fmt.Sprintf("after attempt %d was released", r.Attempt)
	case endedAs(claim.StatusFailed):
		return fmt.Sprintf("after attempt %d failed", r.Attempt)
	case endedAs(claim.StatusInterrupted):
		return fmt.Sprintf("while attempt %d was running", r.Attempt)
	}
	return fmt.Sprintf("after the lease of attempt %d expired", r.Attempt)
}

func lastVerb(t *claim.Timeline) claim.SwapKind { return t.Entries[len(t.Entries)-1].Verb }

// causeSentence says why the latest attempt was granted, if it was not the first.
func causeSentence(r *claim.Record, t *claim.Timeline) string {
	var before claim.SwapKind
	var previous claim.AttemptStatus
	if i := slices.IndexFunc(t.Entries, func(e claim.Entry) bool { return e.Fence == r.Fence }); i > 0 {
		before = t.Entries[i-1].Verb
		if t.Entries[i-1].Attempt == r.Attempt-1 {
			previous = t.Entries[i-1].Status
		}
	}
	switch {
	case previous == claim.StatusFailed:
		return fmt.Sprintf("Attempt %d started after attempt %d failed.", r.Attempt, r.Attempt-1)
	case r.Takeover == claim.LeaseLapsed && previous == claim.StatusReleased:
		return fmt.Sprintf("Attempt %d took over after an earlier lease expired. Attempt %d never started.", r.Attempt, r.Attempt-1)
	case r.Takeover == claim.LeaseLapsed:
		return fmt.Sprintf("Attempt %d took over after the lease of attempt %d expired.", r.Attempt, r.Attempt-1)
	case r.Takeover == claim.AttemptReleased && before == claim.ResolveRetry:
		return fmt.Sprintf("Attempt %d started after an operator requested a retry.", r.Attempt)
	case r.Takeover == claim.AttemptReleased:
		return fmt.Sprintf("Attempt %d started after attempt %d was released.", r.Attempt, r.Attempt-1)
	case before == claim.Forget:
		return "The event was granted again because an operator had forgotten the earlier claim."
	}
	return ""
}

func observedSentence(d *deliveries.Entry) string {
	switch {
	case d.Observed == 0, d.Decision == claim.Granted:
		return ""
	case d.Observed == 1:
		return fmt.Sprintf("In observe mode, 1 delivery would have been %s, and the handler ran.", d.Decision)
	}
	return fmt.Sprintf("In observe mode, %d deliveries would have been %s, and the handler ran each time.", d.Observed, d.Decision)
}

func deliverySentence(d *deliveries.Entry) string {
	subject := "1 delivery was"
	if n := d.Count - d.Observed; n == 0 {
		return ""
	} else if n != 1 {
		subject = fmt.Sprintf("%d deliveries were", n)
	}
	switch d.Decision {
	case claim.Duplicate:
		return subject + " skipped as DUPLICATE."
	case claim.HeldByOther:
		return subject + " told to wait for another attempt's lease (IN_PROGRESS)."
	case claim.Mismatch:
		return subject + " rejected as MISMATCH, because the ID was reused with different content."
	case claim.Doubtful:
		return subject + " held back as IN_DOUBT."
	case claim.TooOld:
		return subject + " rejected as TOO_OLD, because the event time is before the retention period or a restore."
	case claim.Undecided, claim.Granted, claim.Unprotected, claim.AttemptEnded, claim.Deferred:
	}
	return ""
}
