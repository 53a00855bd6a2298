package delivery

import "time"

// Effects is what the runner must do after a step: first the signals, and then Next.
type Effects struct {
	Signals Signal
	Next    Effect
}

// Effect is an operation whose result is the next [Input].
type Effect struct {
	Kind EffectKind

	// These are for the waits.
	Delay time.Duration
	// Watched means that the wait may hold up other messages, and should end once the event is completed.
	Watched bool

	// These are for Claim.
	Gate      Gate
	Isolation Isolation
	// FailClosed means that the event must not run unprotected: it is not due, or a crash would go uncounted.
	FailClosed bool
	// Counted means that an inbox must apply the gate and count the attempt, which costs two more transactions.
	Counted bool

	// GiveUp is for Save. It means that the event is to have no further run.
	GiveUp bool
}

// Gate is the progress that a claim accepts. The zero value accepts a run that is due, and no crash.
type Gate struct {
	CrashesMax      uint32
	Restart         bool   // accept any progress, and drop it
	ExpectedAttempt uint32 // unless it is 0, Restart applies only while this is the latest grant
}

// Isolation is how far an attempt keeps other handlers out.
type Isolation uint8

// The degrees of isolation.
const (
	Shared  Isolation = iota
	Briefly           // a single crash is usually not the message's fault
	Alone             // for a limited time
	LastTry           // for as long as the slowest handler may take
)

// EffectKind names an [Effect]. The zero value is none.
type EffectKind uint8

// The kinds of effect. [State.Copy] describes the three that publish.
const (
	Acknowledge EffectKind = iota + 1
	Requeue                // return the message to the broker

	Read      // call the configured functions
	AwaitTurn // wait for earlier messages of the order key, for at most Delay if that is set
	CheckIDs  // wait for the first usable message, and check how many in a row have had no ID
	Wait
	WaitInDrain // a wait that only the end of the drain interrupts
	AwaitProbe  // wait for the end of the outage, or for a turn to test it

	Claim // and run the handler if the event is granted
	Save  // report the failed run to the record, with the schedule if Schedule.OnRecord is set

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
	DelayIsolation // start no isolated run for SettleTime, because its crash could undo this message's move
	KeepSchedule   // keep a schedule that no record has for the next delivery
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
