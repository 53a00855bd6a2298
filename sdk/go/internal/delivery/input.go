package delivery

import "time"

// InputKind is the result of an [Effect]. The zero value is none.
type InputKind uint8

// The kinds of input.
const (
	Arrived     InputKind = iota + 1
	Elapsed               // a wait is over
	Interrupted           // a stop or the broker has ended a wait, or prevented an attempt
	Resolved              // an operator or a duplicate has completed the event during a wait

	Identified
	Skipped
	NoID          // the message has no usable event ID, or a copy has lost it
	Invalid       // its content or event time is unusable
	Unavailable   // the handler or a configured function has reported an outage
	Misconfigured // every message would fail in the same way

	Accepted // the event has an outcome, from this attempt or an earlier one
	Failed   // the handler has returned an error
	Permanent
	Deferred // the event's progress has not passed the gate
	InProgress
	InDoubt
	Restored // a provisional restore mark affects the event
	Mismatch
	TooOld
	Undecided // Warifu or the inbox has given no decision, or has not confirmed a completion
	Outdated  // the next claim may differ: a position was reused, or parked copies have brought news

	Confirmed // the record has the failure, or the broker has the copy or a later one of its lineage
	Errored   // the call has failed, and may have had its effect
	TooLarge
)

var (
	waitResults    = []InputKind{Elapsed, Interrupted}
	publishResults = []InputKind{Confirmed, Errored, TooLarge, Interrupted}

	// results lists the inputs that can follow each effect. The first input of a delivery follows none.
	results = [...][]InputKind{
		0:         {Arrived},
		Read:      {Identified, Skipped, NoID, Invalid, Unavailable, Misconfigured},
		AwaitTurn: {Elapsed},
		CheckIDs:  {Elapsed, Interrupted, Misconfigured},
		Wait:      {Elapsed, Interrupted, Resolved}, WaitInDrain: waitResults, AwaitProbe: waitResults,
		Claim: {
			Accepted, Failed, Permanent, Unavailable, Deferred, InProgress, InDoubt, Restored, Mismatch, TooOld,
			NoID, Invalid, Misconfigured, Undecided, Outdated, Interrupted,
		},
		Save: {Confirmed, Errored},
		Park: publishResults, DeadLetter: publishResults, PutBack: publishResults,
	}
)

// Input is the result of an effect, and the situation in which it arrives.
type Input struct {
	Kind InputKind
	Situation

	// Delay is the time until the message or its run is due, after AwaitTurn and with Deferred. After any
	// other result of Claim, it is the server's retry delay.
	Delay time.Duration
	// Schedule is that of an earlier delivery after Read and AwaitTurn, and the record's after Claim.
	Schedule Schedule

	// These follow Read.
	Ordered  bool // the message has an order key
	Copyable bool // its event ID is certain, so a parked copy may carry it

	// These follow Claim.
	At             time.Time // when the attempt began
	Ran            bool      // the handler has run in this attempt
	Applied        bool      // it has succeeded
	Gated          bool      // it has failed under a gated grant, so Save must follow
	OutcomeUnknown bool      // it has failed, and may have had an effect
	Costly         bool      // the same, or it has held its slot until a time limit
	Counts         bool      // the outage detector does not excuse the failure
	AtFault        bool      // other events have succeeded while this one kept failing
	Unreachable    bool      // the server has not answered

	// These are the record's progress, with Deferred and with Gated.
	Attempt uint32 // the number of its latest grant
	Crashes uint32
	Age     time.Duration // since the latest failure or crash
	GivenUp bool          // the latest failure has left no further run

	// Portable follows TooLarge. It means that a copy would keep its identity and topic without headers.
	Portable bool
}

// Situation is the state of the worker. Every input has it.
type Situation struct {
	Now    time.Time
	Random float64 // in [0, 1)

	Stopping     bool
	Cancelled    bool // the drain is over, so handlers must end
	Revoked      bool // the broker has taken the message back
	Behind       bool // its order key is known, and an earlier message has it
	Finished     bool // the worker has a completion of the event that neither Warifu nor the message has, and can copy the message
	Unreported   bool // the record has not confirmed a failure of this message
	Superseded   bool // the broker has confirmed a later copy of this parked message
	Paused       bool // this delivery has paused fetching
	Outage       bool // the outage detector has paused the worker
	StillFailing bool // that pause lasts, and a run has failed within RetryDelayMax
	Crowded      bool // so many messages wait that the worker would soon stop fetching
	Fresh        bool // the worker has started recently, perhaps after a crash

	Accepted int64 // the worker's count of accepted events
}
