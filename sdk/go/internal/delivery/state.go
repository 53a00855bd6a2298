// Package delivery decides what the consumer loop does with one delivery of a message. [Step] is
// pure: package consumer performs its effects, and feeds their results back as inputs.
//
// The TypeScript SDK has the same files, and both run the traces in sdk/vectors/consumer.
package delivery

import "time"

// Policy is the part of a consumer's configuration that decisions depend on.
type Policy struct {
	RetryPeriod   time.Duration // 0: only MaxAttempts limits the retries
	RetryDelay    time.Duration
	ParkDelay     time.Duration
	MaxAttempts   int
	Sequential    bool // the concurrency is 1, which promises the order of the source
	DetectOutages bool
}

// Phase names what a delivery waits for. ARCHITECTURE.md has the diagram.
type Phase uint8

// The phases.
const (
	New              Phase = iota
	Reading                // the configured functions identify the message
	AwaitingFunction       // one of them is unavailable
	Queued                 // earlier messages have the same order key
	CheckingIDs            // the message is unusable, and the configuration may be the cause
	Delayed                // a parked copy is not due yet
	Claiming               // the event is claimed and, if it is granted, the handler runs
	CheckingOutage         // the only allowed failure may be the start of an outage
	Saving                 // a failure is being stored on the event's record
	Backoff                // the message waits in place until its next claim
	CopyDelayed            // a copy waits to be published
	Copying                // the broker has not confirmed the copy yet
	StoppingWorker         // a configuration error is about to stop the worker
	Done
)

// Origin is where a message was fetched from.
type Origin uint8

// The origins.
const (
	Source Origin = iota
	Parking
	DeadLetters
)

// UnixMilli is a time as headers and records have it. 0 means none.
type UnixMilli int64

func unixMilli(t time.Time) UnixMilli { return UnixMilli(t.UnixMilli()) }

// Message is what a delivery shows on arrival.
type Message struct {
	Origin       Origin
	CrashCopy    bool      // it is a copy with the reason CRASHED
	UnreadCopy   bool      // it was parked without a call of any configured function; see unread.go
	OtherAlone   bool      // the worker holds another unread copy, whose count is no lower
	ReadCrashes  uint8     // how many of its recorded reads have not ended
	Tombstone    bool      // it has no content, so it says nothing about the configuration
	Unselected   bool      // a replay leaves this dead letter out
	Headerless   bool      // it is a dead letter without an identity header
	DeadAttempt  uint32    // its event's latest grant when it was dead-lettered; 0 if unknown
	Count, Limit int       // of deliveries; 0 if unknown
	RetryAt      UnixMilli // when a parked copy is due; 0 without the header
}

// NearLimit reports whether a redelivered message has at most one delivery left. The margin is
// needed because a prefetch can use up a delivery that is never handled.
func (m *Message) NearLimit() bool { return m.Limit > 0 && m.Count > 1 && m.Count >= m.Limit-1 }

// AtLimit reports whether the broker removes the message if this delivery is released.
func (m *Message) AtLimit() bool { return m.Limit > 0 && m.Count >= m.Limit }

// PutsBack reports whether a replay moves the dead letter to the end of its queue without handling it.
// That also resets its delivery count, which each interrupted replay raises.
func (m *Message) PutsBack() bool { return m.Origin == DeadLetters && (m.Unselected || m.NearLimit()) }

// State is one delivery. A new one has only its Message.
type State struct {
	Message
	Phase   Phase
	awaited EffectKind // the effect whose result is the next input; none in New and Done

	// These are valid once New is over.
	arrivedAt time.Time
	lastTry   bool // the event is believed to wait for its last try; a run or a recorded failure ends that

	// These are valid once Reading is over.
	identity InputKind // the result of the latest Read
	ordered  bool
	copyable bool
	// Schedule comes from a parked copy at first. Claiming and CheckingOutage replace it.
	Schedule Schedule

	// These are valid from the first Claiming on.
	started    bool   // the delivery has had its turn, and is due
	claimed    bool   // it has begun a claim
	Ran        bool   // the handler has run in this delivery
	Failures   int    // of the handler in this delivery, whether they count or not
	Attempt    uint32 // the event's latest grant that has failed or crashed, as far as the delivery knows
	crashes    uint32 // as of the latest deferral; 0 after a run
	restored   bool   // it has waited in place for a restore mark
	completion completion
	backoff    backoffState // AwaitingFunction uses it too

	// failure is valid in CheckingOutage and Saving.
	failure failure

	// Copy is valid in CopyDelayed and Copying.
	Copy       Copy
	unparkable bool // an earlier Copying has shown that a parked copy has no room for its schedule
	leaving    bool // it has given up, so only CopyDelayed, Copying and Done follow
}

// completion is what the worker knows about the event and the server does not.
type completion uint8

const (
	none        completion = iota
	unrecorded             // the handler has succeeded
	interrupted            // the shutdown has cancelled the handler, whose effect is unknown
)
