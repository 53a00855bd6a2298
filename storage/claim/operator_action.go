package claim

import (
	"bytes"
	"slices"
)

// Verb is an operator's audited action on a record. It applies only if the record still has the
// fence and state that the operator saw.
type Verb struct {
	Kind   SwapKind // ResolveComplete, ResolveRetry or Forget
	Key    Key
	Fence  Fence       // expected fence
	State  State       // expected state, as Record.Effective reports it
	Result *Completion // for ResolveComplete
	// OnlyInDoubt refuses any other expected state.
	OnlyInDoubt bool
	// Step, if set, limits ResolveRetry to one step. StepFinished stores or corrects its result, and StepNoEffect
	// lets an open step run again. The event is released once no step is open. Without Step, ResolveRetry lets
	// all open steps run again.
	Step *StepReport
	// SkipSteps lets ResolveComplete apply while a step is open, although the later steps then never run.
	SkipSteps bool
	// Actor and Reason are stored in the record's history.
	Actor, Reason string
}

// Ruling is the result of checking a Verb against a record.
type Ruling uint8

// The rulings on a verb.
const (
	Refused     Ruling = iota // the fence or state has changed, or the state does not allow the verb
	Done                      // the verb has already been applied
	SwapAllowed               // pass the returned swap to the store's Replace
)

// Rule checks whether v may be applied to the record. If so, it also returns the Swap, a
// conditional write that applies v. Resending a verb that was already applied gives Done.
func (v *Verb) Rule(rec *Record, now Time) (Ruling, Swap) {
	if !v.isOperatorKind() || rec.State == Absent || rec.Fence != v.Fence {
		return Refused, Swap{}
	}
	if v.alreadyApplied(rec) {
		return Done, Swap{}
	}
	s := NewSwap(v.Kind, rec, nil)
	s.Expected, s.Result = v.State, v.Result
	if rec.Effective(now) != v.State || v.OnlyInDoubt && v.State != InDoubt || !s.guard(rec, now) {
		return Refused, Swap{}
	}
	if v.Kind == ResolveComplete && rec.StepState == StepOpen && !v.SkipSteps {
		return Refused, Swap{}
	}
	if s.Steps = v.stepChange(rec, now); s.Steps != nil && !s.Steps.Plan().Writes() {
		return Refused, Swap{}
	}
	if rec.InGrace(now) && rec.Held() { // the store, which checks the state again, knows of no grace period
		s.Expected = InDoubt
	}
	s.History = historyAfterVerb(rec, v, now)
	return SwapAllowed, s
}

// stepChange returns what v does to the record's steps, or nil.
func (v *Verb) stepChange(rec *Record, now Time) *StepChange {
	if v.Kind != ResolveRetry || v.Step == nil && rec.StepState != StepOpen {
		return nil
	}
	c := &StepChange{Base: rec.Steps, Source: ByOperator, At: now, ResultBytesMax: rec.Policy.ResultBytesMax}
	if v.Step != nil {
		c.Reports = []StepReport{*v.Step}
		return c
	}
	for _, name := range rec.OpenSteps() {
		c.Reports = append(c.Reports, StepReport{Name: name, Status: StepNoEffect})
	}
	return c
}

// stepApplied reports whether an operator has given v's step its status and result, with all that follows from it.
func (v *Verb) stepApplied(rec *Record) bool {
	return (rec.State == Released || rec.StepState == StepOpen) && !rec.HoldsBack() &&
		slices.ContainsFunc(rec.StepsWithResults(), func(s StepRecord) bool {
			return s.Name == v.Step.Name && s.Source == ByOperator && s.Status == v.Step.Status && bytes.Equal(s.Result, v.Step.Result)
		})
}

func (v *Verb) isOperatorKind() bool {
	return v.Kind == ResolveComplete || v.Kind == ResolveRetry || v.Kind == Forget
}

func (v *Verb) alreadyApplied(rec *Record) bool {
	switch v.Kind {
	case ResolveComplete:
		return rec.State == Completed && rec.Completion.Same(v.Result)
	case ResolveRetry:
		if v.Step != nil {
			return v.stepApplied(rec)
		}
		// The retry of a record that was seen released is written once, or a delayed save could undo it.
		return rec.State == Released && !rec.HoldsBack() && (rec.reported() || v.State != Released)
	case Forget:
		return rec.State == Forgotten
	case NoSwap, BeginAnew, TakeOver, Renew, RecordOwn, PutInDoubt, Slide, Retain, Redate, SaveProgress:
	}
	return false
}
