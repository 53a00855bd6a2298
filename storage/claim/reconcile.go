package claim

import (
	"cmp"
	"slices"
	"time"
)

// Evidence states whether an unprotected run is known to have finished.
type Evidence uint8

// The kinds of evidence. A server that returned UNPROTECTED does not know whether the worker acted,
// so it has only MayHaveRun. Treating that as a completion could report DUPLICATE for an event that
// never ran.
const (
	MayHaveRun Evidence = iota
	Ran                 // the effect finished
)

// Run is an attempt that was, or may have been, run unprotected.
type Run struct {
	// Claim is the request that the attempt would have sent. Claim.InsertBefore is when the run
	// becomes too old to record. If Evidence is Ran, Claim.Record must hold the run's result,
	// marked by Completion.RanAlone.
	Claim    Request
	Evidence Evidence
}

// Settlement is the result of reconciling a run with its key's record.
type Settlement uint8

// The settlements. RanTwice and all later values need an operator's attention.
const (
	Unsettled    Settlement = iota
	RunCompleted            // the run was the record's attempt, and the record is now completed
	RunUnchanged            // the record already reflects the run
	RunRecorded             // there was no record, or only an abandoned attempt, and the run is now stored
	RanTwice                // another attempt completed the same content
	RunConflict             // the digests differ, and the record is completed or belongs to the run's attempt
	MayRunTwice             // the record belongs to another attempt, so both may run or have run
	CannotTell              // there is no record, but the run is so old that one may have expired
	RunUnknown              // there is no record, and the run may or may not have happened
	// Settlements is the number of values.
	Settlements = iota
)

var settlementNames = [...]string{
	"UNSETTLED", "COMPLETED", "UNCHANGED", "RECORDED", "RAN_TWICE", "CONFLICT", "MAY_RUN_TWICE", "CANNOT_TELL", "UNKNOWN_RUN",
}

// String returns the settlement's name in the API.
func (s Settlement) String() string { return enumName(settlementNames[:], uint8(s)) }

// Doubtful reports whether the settlement needs an operator's attention.
func (s Settlement) Doubtful() bool { return s >= RanTwice }

// Reckoning is a settlement and the write that it requires, if any: an insert of the run's claim, a
// replacement of the record (Swap), or a completion. Writes are conditional. If one is not applied
// because the record has changed, call Reconcile again.
type Reckoning struct {
	Settlement Settlement
	Insert     bool
	Swap       Swap // Kind is NoSwap if there is none
	Complete   *Transition
}

// Writes reports whether there is something to write.
func (r *Reckoning) Writes() bool {
	return r.Insert || r.Swap.Kind != NoSwap || r.Complete != nil
}

// Reconcile compares the run with the event's record, which is zero if absent. After the returned
// write is applied, the same run yields RunUnchanged. As for a normal claim, another attempt's
// expired record counts as absent.
func (r *Run) Reconcile(rec *Record, now Time) Reckoning {
	own := rec.State != Absent && rec.AttemptID == r.Claim.Attempt
	switch {
	case own && rec.State == Forgotten:
		return Reckoning{Settlement: RunUnchanged}
	case rec.State == Absent, !own && (rec.State == Forgotten || rec.Expired(now)):
		return r.reconcileAbsent(rec, now)
	}
	agreement := Compare(rec.Digests, r.Claim.Digests)
	differs := agreement == Differ || agreement == NoCommon && !r.Claim.AcceptNoCommonScheme
	switch {
	case own && differs: // a client bug: one attempt with two different digests
		return Reckoning{Settlement: RunConflict}
	case own:
		return r.reconcileOwn(rec)
	case rec.State == Completed && differs:
		return Reckoning{Settlement: RunConflict}
	case rec.State == Completed && r.Evidence == Ran:
		return Reckoning{Settlement: RanTwice}
	case rec.neverRan() && !differs && r.Evidence == Ran:
		return Reckoning{Settlement: RunRecorded, Swap: NewSwap(TakeOver, rec, &r.Claim)}
	}
	return Reckoning{Settlement: MayRunTwice}
}

// neverRan reports whether the latest attempt was abandoned, and no earlier one can have had an effect.
// Takeover describes only the previous attempt, so the record cannot vouch for more than two.
func (r *Record) neverRan() bool {
	return r.State == Released && r.Abandoned && r.Takeover != LeaseLapsed && r.Attempt <= 2
}

func (r *Run) reconcileAbsent(rec *Record, now Time) Reckoning {
	switch {
	case r.Evidence != Ran:
		return Reckoning{Settlement: RunUnknown}
	case now >= r.Claim.InsertBefore:
		return Reckoning{Settlement: CannotTell}
	case rec.State == Absent:
		return Reckoning{Settlement: RunRecorded, Insert: true}
	}
	return Reckoning{Settlement: RunRecorded, Swap: beginAnew(rec, &r.Claim, now)}
}

// reconcileOwn handles a record that belongs to the run's own attempt. That happens if the store
// granted the claim, but the response was lost and the worker failed open.
func (r *Run) reconcileOwn(rec *Record) Reckoning {
	if r.Evidence != Ran {
		return Reckoning{Settlement: RunUnchanged}
	}
	switch rec.State {
	case InProgress, InDoubt, Released:
		return Reckoning{Settlement: RunCompleted, Complete: &Transition{
			Kind: Complete, Key: rec.Key, Attempt: rec.AttemptID, Fence: rec.Fence, Completion: r.Claim.Record,
		}}
	case Completed:
		return Reckoning{Settlement: RunUnchanged}
	case Absent, Forgotten:
	}
	return Reckoning{Settlement: MayRunTwice} // never write to a state that this version does not know
}

// Applied reports whether the record shows the run as completed, by this caller or by another that
// reconciled the same run.
func (r *Run) Applied(rec *Record) bool {
	return rec.State == Completed && rec.AttemptID == r.Claim.Attempt
}

// UnprotectedSince is the metadata key that marks the completion of an unprotected run, so that
// duplicates and claim lists can recognize it. Its value is the time of the run.
const UnprotectedSince = "warifu.unprotected_at"

// RanAlone returns a copy of c with an UnprotectedSince entry in its metadata. The entry is added
// even if the metadata already has MetadataMax entries.
func (c Completion) RanAlone(at Time) *Completion {
	mark := Pair{Name: UnprotectedSince, Value: at.Std().Format(time.RFC3339)}
	c.Metadata = slices.DeleteFunc(slices.Clone(c.Metadata), func(p Pair) bool { return p.Name == mark.Name })
	c.Metadata = append(c.Metadata, mark)
	slices.SortFunc(c.Metadata, func(a, b Pair) int { return cmp.Compare(a.Name, b.Name) })
	return &c
}
