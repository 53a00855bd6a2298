package delivery

import "time"

// InputKind is the result of an [Effect].
type InputKind uint8

// The kinds of input.
const (
	Arrived     InputKind = iota
	Elapsed               // a wait is over
	Interrupted           // a stop or the broker has ended a wait, or prevented an attempt
	Resolved              // an operator or a duplicate has completed the event during a wait

	Identified
	Skipped
	NoID          // the message has no usable event ID, or a copy has lost it
	Invalid       // its content or event time is unusable
	Unavailable   // the handler or a configured function has reported an outage
	Misconfigured // every message would fail in the same way

	Granted     // a claim has a lease
	Unprotected // a claim has failed open
	Counted     // an inbox has counted the event's unfinished attempts
	Isolated    // the other handlers have finished, or the wait for them is over
	Found       // the record existed, or the crash marker had expired
	Absent
	Refused // no retry can store the record
	Errored // a call has failed, and may have had its effect

	Accepted // the event has an outcome, from this attempt or an earlier one
	Failed   // the handler has returned an error
	Permanent
	InProgress
	InDoubt
	Restored // a provisional restore mark affects the event
	Mismatch
	TooOld
	Undecided // Warifu or the inbox has given no decision, or has not confirmed a completion
	Renamed   // the broker has reused the message's position, so the next claim differs

	Confirmed // the broker has stored the copy, or a later one of the same lineage
	TooLarge
)

// Input is the result of an effect, and the situation in which it arrives.
type Input struct {
	Kind InputKind
	Situation

	// Delay is the server's retry delay or, after AwaitTurn, the time until the message is due.
	Delay time.Duration
	// Schedule is that of an earlier delivery, after Read, AwaitTurn and ReadSchedule.
	Schedule Schedule
	Ordered  bool // after Read: the message has an order key
	Copyable bool // after Read: its event ID is certain, so a parked copy may carry it

	Attempt    uint32 // the number of a grant
	Lapsed     bool   // the lease before the grant has expired
	Unfinished int    // an inbox's count, without this attempt

	// At is when an attempt began, or when a found record was stored.
	At      time.Time
	Elapsed time.Duration // the part of the retry period that a found retry marker covers

	Ran            bool // the handler has run in this attempt
	Applied        bool // it has succeeded
	OutcomeUnknown bool // it has failed, and may have had an effect
	Costly         bool // the same, or it has held its slot until a time limit
	Counts         bool // the outage detector does not excuse the failure
	AtFault        bool // other events have succeeded while this one kept failing
	Unreachable    bool // the server has not answered

	Portable bool // after TooLarge: a copy would keep its identity and topic without headers
}

// Situation is the state of the worker. Every input has it.
type Situation struct {
	Now    time.Time
	Random float64 // in [0, 1)

	Stopping bool
	// Cancelled means that handlers must end: the drain is over, or the attempt has lost its lease.
	Cancelled  bool
	Revoked    bool // the broker has taken the message back
	Behind     bool // its order key is known, and an earlier message has it
	Finished   bool // the worker has a completion of the event that neither Warifu nor the message has, and can copy the message
	Superseded bool // the broker has confirmed a later copy of this parked message
	Paused     bool // this delivery has paused fetching
	Outage     bool // the outage detector has paused the worker
	Crowded    bool // so many messages wait that the worker would soon stop fetching
	Fresh      bool // the worker has started recently, perhaps after a crash

	Accepted int64 // the worker's count of accepted events
	Memory   CrashMemory
}
