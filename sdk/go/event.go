package warifu

import (
	"time"

	"github.com/warifu/warifu/sdk/go/internal/progress"
)

// Event identifies an event for one consumer.
type Event struct {
	// Consumer names the logical handler, such as "billing". Each consumer
	// deduplicates independently. It is 1-128 characters from [A-Za-z0-9._/-].
	Consumer string
	// ID identifies the event and must be the same on every redelivery. It is
	// 1-512 bytes of UTF-8 and is compared byte for byte.
	ID string
	// Digests are optional fingerprints of the content. They distinguish a redelivery
	// from a different event that reuses the ID. At most 8 are allowed, one per scheme.
	Digests []Digest
	// Time is when the event was created. It is optional and must be the same on
	// every redelivery. It lets the server return TooOld for an event whose record
	// may already have expired.
	Time time.Time
	// RedeliveryWindow is how long the event's source can redeliver it, or 0 if that is unknown. The
	// server keeps the record for at least that long, up to [Policy.WindowMax]. An inbox and a consumer that
	// declares a window ignore it, and it does not change which times are TooOld. Webhook presets
	// and package consumer set it.
	RedeliveryWindow time.Duration
	// OrderKey is optional, and only batch calls read it. Events of a batch that have the same key
	// take effect in their order. See [ErrBlocked].
	OrderKey string
	// Description is optional, and is shown to operators.
	Description Description
}

// Digest is a fingerprint of an event's content under a named scheme.
type Digest struct {
	Scheme string // 1-64 characters, including a version, such as "sha256/order.v2"
	Value  []byte // 1-64 bytes
}

// Decision is the result of a claim.
type Decision uint8

// Decisions. Only Granted and Unprotected allow the caller to process the event.
const (
	// Undecided is the zero value. It means that there was no response.
	Undecided Decision = iota
	// Granted means that this attempt may process the event until its lease expires.
	Granted
	// Duplicate means that the event is already completed. Use the stored result and ack.
	Duplicate
	// InProgress means that another attempt holds the lease. Retry later.
	InProgress
	// Mismatch means that the event ID was already used with different content.
	Mismatch
	// InDoubt means that an earlier attempt's outcome is unknown. An operator must
	// resolve it, unless a claim [WithRecovery] does.
	InDoubt
	// TooOld means that the event's record may have expired. Do not treat it as new.
	TooOld
	// Unprotected means that the server or its store is unavailable and the policy
	// is FAIL_OPEN. The caller may process the event, but so may other workers.
	Unprotected
)

var decisionNames = [...]string{
	"UNDECIDED", "GRANTED", "DUPLICATE", "IN_PROGRESS", "MISMATCH", "IN_DOUBT", "TOO_OLD", "UNPROTECTED",
}

// String returns the decision's API name, such as "GRANTED".
func (d Decision) String() string { return enumName(decisionNames[:], int(d)) }

// State is the state of an event's record on the server.
type State uint8

// Record states. StateUnknown is the zero value, and StateAbsent means that there is no record.
// StateForgotten means that an operator cleared the event, so that it can be processed again.
const (
	StateUnknown State = iota
	StateAbsent
	StateInProgress
	StateReleased
	StateInDoubt
	StateCompleted
	StateForgotten
)

var stateNames = [...]string{
	"UNKNOWN", "ABSENT", "IN_PROGRESS", "RELEASED", "IN_DOUBT", "COMPLETED", "FORGOTTEN",
}

// String returns the state's API name, such as "COMPLETED".
func (s State) String() string { return enumName(stateNames[:], int(s)) }

// Takeover is the reason an event was granted again after an earlier attempt.
type Takeover uint8

// Takeover reasons.
const (
	NoTakeover      Takeover = iota // this is the event's first grant
	LeaseLapsed                     // the previous attempt's lease expired
	AttemptReleased                 // the previous attempt released its grant
)

var takeoverNames = [...]string{"NONE", "LEASE_LAPSED", "RELEASED"}

// String returns the reason's API name, such as "LEASE_LAPSED".
func (t Takeover) String() string { return enumName(takeoverNames[:], int(t)) }

// Outcome is the final outcome of an event.
type Outcome uint8

// Outcomes. In a Completion, NoOutcome is treated as Succeeded.
const (
	NoOutcome Outcome = iota
	// Succeeded means that the event was processed successfully.
	Succeeded
	// Rejected is a permanent business failure. It is stored and replayed like a success.
	Rejected
)

var outcomeNames = [...]string{"NONE", "SUCCEEDED", "REJECTED"}

// String returns the outcome's API name, such as "SUCCEEDED".
func (o Outcome) String() string { return enumName(outcomeNames[:], int(o)) }

// Omission is the reason a completed event has no body to replay. The event is
// still completed and must not be processed again.
type Omission uint8

// Reasons for an omitted body.
const (
	NotOmitted Omission = iota
	// TooLarge means that the body exceeded the consumer's size limit.
	TooLarge
	// Shredded means that the body and the metadata were deliberately destroyed.
	Shredded
	// BatchBudget means that the bodies in one response totalled more than 1 MiB, or
	// that this body exceeded the 64 KiB limit of the client's cache.
	BatchBudget
	// StoreFull means that the store was low on space and kept only the outcome.
	StoreFull
	// Unreadable means either that the server cannot decrypt the body and the metadata, which may be temporary, or
	// that it kept only the outcome because it had no encryption key when the event was completed.
	Unreadable
	// RanUnprotected means that the event was processed while the store was
	// unavailable, and its result is unknown.
	RanUnprotected
)

var omissionNames = [...]string{"NONE", "TOO_LARGE", "SHREDDED", "BATCH_BUDGET", "STORE_FULL", "UNREADABLE", "UNPROTECTED"}

// String returns the reason's API name, such as "TOO_LARGE".
func (o Omission) String() string { return enumName(omissionNames[:], int(o)) }

func enumName(names []string, i int) string {
	if i < len(names) {
		return names[i]
	}
	return "UNKNOWN"
}

// Grant is permission for one attempt to process an event.
type Grant struct {
	Consumer  string
	EventID   string
	AttemptID string // the UUID of this attempt
	// Fence is the fencing token. It increases with every grant of an event. Pass it
	// to the resources you write to, and have them reject a token that is lower
	// than one they have seen.
	Fence int64
	// Attempt is the attempt number, starting at 1. Above 1, an earlier attempt may have had its
	// effect.
	Attempt  uint32
	Takeover Takeover
	// LeaseUntil is when to treat the lease as expired, on this process's monotonic clock. It is
	// the request's send time, plus any time that the claim waited on the server, plus the lease's
	// length. The server starts the lease slightly later, so it never expires there first.
	// LeaseUntil is zero when Recorded is set.
	LeaseUntil time.Time
	// Recorded reports that the completion passed to [Client.Record] was stored.
	Recorded bool
	// Unprotected reports that the claim failed open. The grant has no lease and no
	// fencing token, and only AttemptID identifies the attempt.
	Unprotected bool
	// Observed reports that the client is in observe mode, so the event may be a duplicate.
	// Unprotected is set too.
	Observed bool

	observation *observation // set with Observed

	active *activeGrant // data for caching the completion; set only if the consumer may fail open
	// unanswered means that a try of its claim got no answer, and may yet be granted.
	unanswered bool
}

// Completion is the outcome and result of an attempt. It is replayed to duplicates.
//
// If a handler's completion is invalid, [Client.Do] stores only its outcome. Duplicates then see
// [TooLarge], and the metadata entry "warifu-invalid" names the field. [Client.Complete] and
// [Client.Record] refuse an invalid completion with [ErrInvalid] instead.
//
// An undefined Outcome completes nothing. Do treats it like a handler's error whose effect is unknown.
type Completion struct {
	// Outcome defaults to Succeeded.
	Outcome Outcome
	// Body is the result. If it exceeds the consumer's limit (256 KiB by default), the
	// event is still completed, but with TooLarge and the body's SHA-256 instead.
	Body []byte
	// ContentType is at most 255 characters.
	ContentType string
	// Metadata is limited to 16 entries and 4 KiB in total.
	Metadata map[string]string
}

// Stored is a completion as the server stored it.
type Stored struct {
	Outcome     Outcome
	Body        []byte
	ContentType string
	Metadata    map[string]string
	// Omitted is the reason Body is missing, or NotOmitted.
	Omitted Omission
	// CompletedAt uses the store's clock. It is zero if this call completed the event.
	CompletedAt time.Time
}

func (c *Completion) stored() Stored {
	s := Stored{Outcome: c.Outcome, Body: c.Body, ContentType: c.ContentType, Metadata: c.Metadata}
	if s.Outcome == NoOutcome {
		s.Outcome = Succeeded
	}
	return s
}

// Claim is the response to [Client.Claim] or [Client.Record].
type Claim struct {
	Decision Decision
	// Accepted reports that the event needs no further delivery, so you can ack the message.
	Accepted bool
	// Local reports that the client decided from its own state, because the server
	// was unavailable or has not yet been told about an unprotected run.
	Local bool
	// Grant is set for Granted, and for Unprotected if the caller may process the event.
	Grant Grant
	// Stored is set for Duplicate.
	Stored Stored
	// OwnAttempt reports, for Duplicate, that this same attempt completed the event.
	OwnAttempt bool
	// RetryAfter is how long to wait before claiming again after InProgress or InDoubt.
	RetryAfter time.Duration
	// ExpiresAt is the record's current expiry time, on the store's clock. It is zero
	// if there is no record or the record never expires.
	ExpiresAt time.Time

	doubt          *Doubt             // set for InDoubt if the server allows a recovery
	progress       *progress.Progress // set for a gated claim if the record has any; with InProgress, the claim was deferred
	steps          []progress.Step    // set for Granted, and without results with doubt
	recordConsumer string             // set with steps if the event's consumer is an alias
	resent         bool               // an earlier try of the claim had an unknown outcome
}

// Err converts the decision to an error. It returns nil for Granted, for Unprotected
// with a grant, and for a Duplicate whose outcome is Succeeded.
func (c *Claim) Err() error {
	switch c.Decision {
	case Granted:
		return nil
	case Duplicate:
		if c.Stored.Outcome == Rejected {
			return &RejectedError{Stored: c.Stored}
		}
		return nil
	case Unprotected:
		if c.Grant.Unprotected {
			return nil
		}
	case InProgress, Mismatch, InDoubt, TooOld, Undecided:
	}
	return c.decisionError()
}

var decisionErrors = map[Decision]error{
	InProgress: ErrInProgress, Mismatch: ErrMismatch, InDoubt: ErrInDoubt,
	TooOld: ErrTooOld, Unprotected: ErrUnprotected,
}

func (c *Claim) decisionError() *Error {
	kind, ok := decisionErrors[c.Decision]
	if !ok {
		return invalidResponse(opClaim, "the response has no decision")
	}
	e := notAppliedError(opClaim, kind)
	if open := c.stepsWith(progress.Started); len(open) > 0 {
		e.Message = openStepError(open[0]).Message
	}
	e.RetryAfter = c.RetryAfter
	return e
}

// Record is the server's record of an event, as returned by [Client.Lookup].
type Record struct {
	State         State
	AttemptID     string
	Attempt       uint32
	Fence         int64
	Takeover      Takeover
	DigestSchemes []string
	ClaimedAt     time.Time
	GrantedAt     time.Time
	LeaseUntil    time.Time // on the store's clock
	ExpiresAt     time.Time
	EventTime     time.Time
	Stored        Stored // set for StateCompleted
	Hold          bool   // lease expiry puts the event in doubt
	Description   Description
	// Steps are in the order of their first save. A completed event keeps them.
	Steps []StepRecord
}

// StepRecord is what a [Record] has of one step.
type StepRecord struct {
	Name string
	// Finished reports that the step has had its effect, and Open that it is held and may have had it.
	// With neither, its latest start had no effect.
	Finished, Open bool
	SavedAt        time.Time
}
