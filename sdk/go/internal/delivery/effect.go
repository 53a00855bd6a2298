package delivery

import "time"

// Effects is what the runner must do after a step: first the signals, and then Next.
type Effects struct {
	Signals Signal
	Memory  CrashMemory // for Remember
	Next    Effect
}

// Effect is an operation whose result is the next [Input].
type Effect struct {
	Kind   EffectKind
	Delay  time.Duration // of a wait; for RecordProgress, how much of the retry period has passed
	Record CrashRecord
	Number int // of a retry marker, or of the grant under which a schedule is saved
	// Watched means that a wait may hold up other messages, and should end once the event is completed.
	Watched bool
	// Lapsed means that an attempt before this delivery may have had an effect.
	Lapsed bool
	// Counted means that an inbox must count the attempt, which costs two more transactions.
	Counted bool
}

// EffectKind names an [Effect].
type EffectKind uint8

// The kinds of effect. [State.Copy] describes the three that publish.
const (
	Release EffectKind = iota // return the message to the broker
	Acknowledge

	Read      // call the configured functions
	AwaitTurn // wait for earlier messages of the order key, for at most Delay if that is set
	CheckIDs  // wait for the first usable message, and check how many in a row have had no ID
	Wait
	WaitInDrain // a wait that only the end of the drain interrupts
	AwaitProbe  // wait for the end of the outage, or for a turn to test it

	Claim
	ClaimAlone   // keep other handlers out, for a limited time
	ClaimLastTry // keep them out for as long as the slowest may take
	Isolate      // keep the grant, and wait briefly for other handlers to finish
	ClaimMarker
	ReadRecord
	WriteRecord
	Run
	Postpone // release the grant, and end the attempt as if there had been none
	Decline  // release the grant
	Reject   // release the grant, and reset an inbox's count of crashes

	RecordProgress // store a retry marker, unless an earlier delivery has
	SaveSchedule
	ReadSchedule

	Park
	DeadLetter
	PutBack // move a dead letter to the end of its queue, since not every broker can skip one
)

// Signal is a set of effects that have no result. They apply in this order.
type Signal uint32

// The signals.
const (
	PauseFetching Signal = 1 << iota
	ResumeFetching
	AllowProbe     // fetch one message although fetching is paused
	Yield          // let other messages use the slot
	Remember       // store Effects.Memory for other deliveries of the event
	Forget         // delete it
	DelayIsolation // start no isolated run for SettleTime, because its crash could undo this message's move
	KeepSchedule   // store the schedule for the next delivery
	StopWorker

	LogFailure
	LogExcusedFailure
	LogFailingEvent
	LogRunsAlone
	LogAwaitsLastTry
	LogAwaitsRestoreMark
	LogHeadersDropped
	LogTooLarge
	LogParked
	LogParkedInDoubt
	LogDeadLettered
	LogPutBack
	LogUnrecorded
	LogInterrupted
)
