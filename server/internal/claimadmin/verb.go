package claimadmin

import (
	"encoding/json"
	"fmt"
	"unicode/utf8"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/storage/claim"
)

const limitStepResult = `JSON, such as "ch_81" with its quotes, or null for a step without a result`

// verb is an operator's action on one claim.
type verb struct {
	claim.Verb
	// corrects is set if the operator saw Step finished. A worker's late result changes neither the fence nor
	// always the state, so without it a verb could replace a result that the operator never saw.
	corrects bool
}

// action returns the verb's name in the audit log.
func (v *verb) action() string {
	switch {
	case v.corrects:
		return "claim.correct_step"
	case v.finishesStep():
		return "claim.resolve_step"
	case v.Step != nil:
		return "claim.retry_step"
	case v.Kind == claim.ResolveComplete:
		return "claim.complete"
	case v.Kind == claim.Forget:
		return "claim.forget"
	}
	return "claim.retry"
}

func (v *verb) finishesStep() bool { return v.Step != nil && v.Step.Status == claim.StepFinished }

// skipsSteps reports whether v completes an event that is half done.
func (v *verb) skipsSteps(rec *claim.Record) bool {
	return v.Kind == claim.ResolveComplete && rec.StepState != claim.NoSteps
}

// rule is Verb.Rule with the checks of steps. refusal is set if the record is the one that the operator
// saw, and its steps forbid the verb.
func (v *verb) rule(rec *claim.Record, now claim.Time) (ruling claim.Ruling, swap claim.Swap, refusal *fault.Fault) {
	ruling, swap = v.Rule(rec, now)
	if ruling == claim.Done || !v.sees(rec, now) {
		return ruling, swap, nil
	}
	if v.Step != nil {
		refusal = v.checkStep(rec, now)
	} else if open := rec.OpenSteps(); v.Kind == claim.ResolveComplete && len(open) > 0 && !v.SkipSteps {
		refusal = fault.New(warifuv1.Reason_REASON_PRECONDITION, fmt.Sprintf(
			"step %q of event %q is open, and completing the event would skip its remaining steps; nothing was changed; "+
				"resolve or retry the step, or confirm with skip_steps (--skip-steps)", open[0], v.Key.EventID))
	}
	if refusal != nil {
		return claim.Refused, claim.Swap{}, refusal
	}
	return ruling, swap, nil
}

// sees reports whether the record is unfinished, and has the fence and state that v expects.
func (v *verb) sees(rec *claim.Record, now claim.Time) bool {
	unfinished := v.State == claim.InProgress || v.State == claim.Released || v.State == claim.InDoubt
	return unfinished && rec.Fence == v.Fence && rec.Effective(now) == v.State
}

func (v *verb) checkStep(rec *claim.Record, now claim.Time) *fault.Fault {
	var old claim.StepRecord
	steps, room := claim.DecodeSteps(rec.Steps), int(rec.Policy.ResultBytesMax)
	for _, s := range steps {
		if s.Name == v.Step.Name {
			old = s
		} else {
			room -= s.Size
		}
	}
	conflict := func(text string) *fault.Fault {
		return fault.New(warifuv1.Reason_REASON_CONFLICT, fmt.Sprintf("step %q %s; nothing was changed", v.Step.Name, text))
	}
	// A plain step saves no start, so one that was interrupted is not in the record.
	known, mayAdd := old.Name != "", v.finishesStep() && !v.corrects && rec.StepState != claim.StepOpen
	switch {
	case (rec.Live(now) || rec.InGrace(now)) && !rec.Failed(): // the release would repeat the step that is running
		return conflict("cannot change while a worker holds the lease, so try again after its attempt has ended")
	case !known && !mayAdd:
		return fault.Invalid("step", "the name of one of the event's steps"+openStepsHint(rec))
	case !known && len(steps) >= claim.StepsMax:
		return wire.TooManySteps("step")
	case v.corrects && old.Status != claim.StepFinished:
		return conflict("has not finished, so it has no result to correct")
	case !v.corrects && old.Status == claim.StepFinished:
		return conflict("has finished, so it cannot run again, and only a correction changes its result")
	case !v.finishesStep() && old.Status != claim.StepStarted:
		return conflict("is not open, and runs again without a retry")
	case len(v.Step.Result) > max(room, 0):
		return fault.Invalid("step_result", fmt.Sprintf("at most %d bytes, which the event's other steps have left of the result limit", max(room, 0)))
	}
	return nil
}

func openStepsHint(rec *claim.Record) string {
	if open := rec.OpenSteps(); len(open) > 0 {
		return fmt.Sprintf(", such as the open step %q", open[0])
	}
	return ""
}

// isJSON also requires UTF-8, which json.Valid does not, and the decoders of some SDKs do.
func isJSON(result []byte) bool { return utf8.Valid(result) && json.Valid(result) }
