package warifu

import "time"

// Settlement is the result of reconciling an unprotected run: after an outage, the client reports
// each handler that it ran without deduplication, and the server compares it with the event's
// record.
type Settlement uint8

// Settlements.
const (
	// NotSettled means that the server permanently rejected the run and the client
	// dropped it. See Reconciled.Err.
	NotSettled Settlement = iota
	// RunCompleted means that the server had granted the run's claim, although the client did not
	// receive the grant. That attempt is now completed.
	RunCompleted
	// RunUnchanged means that the server already knew about the run, or that an operator discarded
	// the event's record with `warifu claims forget`.
	RunUnchanged
	// RunRecorded means that the event had no record and is now completed.
	RunRecorded
	// RanTwice means that another attempt completed the same content, so the effect
	// happened twice.
	RanTwice
	// RunConflict means that another attempt completed different content under this event ID.
	RunConflict
	// MayRunTwice means that another attempt owns the event and may run or may have run.
	MayRunTwice
	// CannotTell means that the run is so old that the event's record may have expired.
	CannotTell
	// UnknownRun means that the run may or may not have happened. The event will be
	// granted if it is redelivered.
	UnknownRun
)

var settlementNames = [...]string{
	"NOT_SETTLED", "COMPLETED", "UNCHANGED", "RECORDED", "RAN_TWICE", "CONFLICT", "MAY_RUN_TWICE", "CANNOT_TELL", "UNKNOWN_RUN",
}

// String returns the settlement's API name, such as "RAN_TWICE".
func (s Settlement) String() string { return enumName(settlementNames[:], int(s)) }

// Reconciled describes an unprotected run that was reconciled. See [WithReconciled].
type Reconciled struct {
	Consumer, EventID, AttemptID string
	// Ran reports that the run finished. If it is false, the outcome is unknown.
	Ran bool
	// At is when the run was allowed to start, on this machine's clock.
	At         time.Time
	Settlement Settlement
	// State is the event's current state.
	State State
	// FindingID identifies the finding opened for an operator to review, if any.
	FindingID string
	// Err is the server's error when Settlement is NotSettled.
	Err error
}
