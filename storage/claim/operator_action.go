package claim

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
	if rec.InGrace(now) && rec.Policy.Hold { // the store, which checks the state again, knows of no grace period
		s.Expected = InDoubt
	}
	s.History = historyAfterVerb(rec, v, now)
	return SwapAllowed, s
}

func (v *Verb) isOperatorKind() bool {
	return v.Kind == ResolveComplete || v.Kind == ResolveRetry || v.Kind == Forget
}

func (v *Verb) alreadyApplied(rec *Record) bool {
	switch v.Kind {
	case ResolveComplete:
		return rec.State == Completed && rec.Completion.Same(v.Result)
	case ResolveRetry:
		// The retry of a record that was seen released is written once, or a delayed save could undo it.
		return rec.State == Released && !rec.HoldsBack() && (rec.reported() || v.State != Released)
	case Forget:
		return rec.State == Forgotten
	case NoSwap, BeginAnew, TakeOver, Renew, RecordOwn, PutInDoubt, Slide, Retain, Redate, SaveProgress:
	}
	return false
}
