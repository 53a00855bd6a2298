package claimadmin

import (
	"bytes"
	"fmt"
	"slices"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/internal/claimfile"
	"github.com/warifu/warifu/storage/claim"
)

// judge sets the row's status from its claim's current record.
func (row *fileRow) judge(rec *claim.Record, now claim.Time) {
	v := &row.verb
	if v.Step != nil {
		var known bool
		if v.Step.Name, known = claimfile.FindStep(row.stepCell, claim.DecodeSteps(rec.Steps)); !known {
			row.Status, row.Detail = warifuv1.RowStatus_ROW_STATUS_MOVED_ON, movedOn(v, rec, now)
			if v.sees(rec, now) {
				row.Status, row.Detail = warifuv1.RowStatus_ROW_STATUS_INVALID, "step must be one of the event's steps"+openStepsHint(rec)
			}
			return
		}
		row.Step = v.Step.Name
	}
	switch ruling, _, refusal := v.rule(rec, now); {
	case ruling == claim.SwapAllowed:
		row.Status, row.Warning = warifuv1.RowStatus_ROW_STATUS_READY, rowWarning(v, rec)
	case ruling == claim.Done, appliedEarlier(v, rec, now):
		row.Status = warifuv1.RowStatus_ROW_STATUS_ALREADY_RESOLVED
	case refusal == nil:
		row.Status, row.Detail = warifuv1.RowStatus_ROW_STATUS_MOVED_ON, movedOn(v, rec, now)
	case refusal.Reason == warifuv1.Reason_REASON_CONFLICT:
		row.Status, row.Detail = warifuv1.RowStatus_ROW_STATUS_MOVED_ON, refusal.Message
	default:
		row.Status, row.Detail = warifuv1.RowStatus_ROW_STATUS_INVALID, refusal.Message
	}
}

// appliedEarlier recognizes a retry or a step's resolution after a worker has claimed the event with a
// new fencing token. Only the history and the step's source then show that the row was applied.
func appliedEarlier(v *verb, rec *claim.Record, now claim.Time) bool {
	retried := func(e claim.Entry) bool { return e.Verb == claim.ResolveRetry && e.Fence == v.Fence }
	if v.Kind != claim.ResolveRetry || !slices.ContainsFunc(rec.Timeline(now).Entries, retried) {
		return false
	}
	return v.Step == nil || slices.ContainsFunc(rec.StepsWithResults(), func(s claim.StepRecord) bool {
		resolved := s.Source == claim.ByOperator && s.Status == claim.StepFinished
		switch {
		case s.Name != v.Step.Name:
			return false
		case v.finishesStep():
			return resolved && (rec.State == claim.Completed || bytes.Equal(s.Result, v.Step.Result))
		}
		return !resolved && (rec.Fence != v.Fence || s.Source == claim.ByOperator)
	})
}

func movedOn(v *verb, rec *claim.Record, now claim.Time) string {
	switch {
	case rec.State == claim.Absent:
		return "the claim has no record; it has expired or was erased"
	case rec.Fence != v.Fence:
		return fmt.Sprintf("the event was granted again, with fencing token %d, and is %s", rec.Fence, rec.Effective(now))
	case rec.State == claim.Completed && v.Kind == claim.ResolveComplete:
		return "the claim is COMPLETED with another outcome or result"
	}
	return "the claim is " + rec.Effective(now).String()
}

func rowWarning(v *verb, rec *claim.Record) string {
	if v.skipsSteps(rec) {
		return "the event is half done, and its remaining steps will never run; a retry would continue it"
	}
	for _, name := range rec.OpenSteps() {
		if v.Step != nil && name != v.Step.Name {
			return fmt.Sprintf("step %q is open too, so the claim stays in doubt; export it again afterwards", name)
		}
	}
	return ""
}
