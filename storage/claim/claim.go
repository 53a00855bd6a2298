// Package claim defines the claim record and its state machine, as pure functions of a record, a
// request and the store's time.
//
// It has no dependency on clocks, contexts, stores or transports. Store drivers write the records
// that the Apply methods return, and the server answers claims with the result of [Decide].
//
// A generation of a record lasts from the event's first claim until the record expires or an
// operator forgets it. One generation may have several attempts.
package claim

import (
	"crypto/sha256"
	"math"
	"slices"
	"time"
)

// Time is an instant of the store's clock in microseconds since the Unix
// epoch, the precision every store can keep.
type Time int64

// Never is later than every instant.
const Never Time = math.MaxInt64

// FromTime truncates t to the store's precision.
func FromTime(t time.Time) Time { return Time(t.UnixMicro()) }

// Std returns t as a time.Time in UTC.
func (t Time) Std() time.Time { return time.UnixMicro(int64(t)).UTC() }

// Add returns t+d, truncated to microseconds. It saturates at Never.
func (t Time) Add(d time.Duration) Time {
	sum := t + Time(d/time.Microsecond)
	if d > 0 && sum < t {
		return Never
	}
	return sum
}

// Sub returns t-u.
func (t Time) Sub(u Time) time.Duration { return time.Duration(t-u) * time.Microsecond }

// Fence is a fencing token: it strictly increases with every grant of an event.
type Fence int64

// TenantID identifies a tenant. A request's tenant comes only from its credential. A new tenant
// never gets a deleted one's ID. An ID can recur only if the store is rolled back to before it was
// assigned, for example by a restore.
type TenantID int64

// Key names one event of one consumer of one tenant.
type Key struct {
	Tenant   TenantID
	Consumer string
	EventID  string // opaque, compared byte for byte
}

// AttemptID is the UUID of one attempt. The client reuses it on every resend.
type AttemptID [16]byte

// IsZero reports whether a is the nil UUID, which is not a valid attempt ID.
func (a AttemptID) IsZero() bool { return a == AttemptID{} }

// State is the stored state of a record.
type State uint8

// The states of a record. A stored IN_PROGRESS whose lease has lapsed under
// HOLD counts as InDoubt: see Record.Effective.
const (
	Absent State = iota
	InProgress
	Released
	InDoubt
	Completed
	Forgotten
)

var stateNames = [...]string{"ABSENT", "IN_PROGRESS", "RELEASED", "IN_DOUBT", "COMPLETED", "FORGOTTEN"}

// String returns the state's name in the API.
func (s State) String() string { return enumName(stateNames[:], uint8(s)) }

func enumName(names []string, i uint8) string {
	if int(i) < len(names) {
		return names[i]
	}
	return "UNKNOWN"
}

// Takeover is the reason why a grant replaced an earlier attempt.
type Takeover uint8

// The causes of a takeover. NoTakeover marks the first grant of a generation.
const (
	NoTakeover Takeover = iota
	LeaseLapsed
	AttemptReleased
)

// Outcome is the final result of handling an event.
type Outcome uint8

// The outcomes. Rejected is permanent. After a temporary failure, release the claim instead.
const (
	NoOutcome Outcome = iota
	Succeeded
	Rejected
)

// Omission is the reason why a completion has no body.
type Omission uint8

// The reasons for a missing body. The event is still completed.
const (
	NotOmitted Omission = iota
	TooLarge
	Shredded
	BatchBudget
	StoreFull
	// Unreadable: the body cannot be decrypted now, or no encryption key was available at
	// completion. Sum is zero if it is unknown.
	Unreadable
	// RanUnprotected: the event was handled during a store outage, and its result is unknown. Sum
	// is zero.
	RanUnprotected
)

// Pair is one entry of a completion's metadata.
type Pair struct{ Name, Value string }

// Completion is an outcome and the result that is replayed to duplicates. It is immutable, because
// records, responses and requests share it.
type Completion struct {
	Outcome     Outcome
	Omitted     Omission
	ContentType string
	Metadata    []Pair // sorted by Name, no name twice
	Body        []byte
	Sum         [32]byte // SHA-256 of the plaintext body, kept even if the body is omitted
}

// Summed returns c with Sum computed from its body.
func (c Completion) Summed() Completion {
	c.Sum = sha256.Sum256(c.Body)
	return c
}

// Without returns c with its body replaced by the reason why it is missing.
func (c Completion) Without(reason Omission) *Completion {
	c.Body, c.Omitted = nil, reason
	return &c
}

// Same reports whether two completions are the same result: outcome, content
// type, metadata and digest of the plain bytes. Metadata that a missing encryption key hides
// counts as equal.
func (c *Completion) Same(o *Completion) bool {
	if c == nil || o == nil {
		return c == o
	}
	return c.Outcome == o.Outcome && c.ContentType == o.ContentType && c.Sum == o.Sum &&
		(slices.Equal(c.Metadata, o.Metadata) || c.lacksKey() || o.lacksKey())
}

func (c *Completion) lacksKey() bool { return c.Omitted == Shredded || c.Omitted == Unreadable }

// Policy holds the settings that decisions depend on. They are copied to the record at its first
// claim, so a later policy change affects only new records.
type Policy struct {
	Hold           bool          // an expired lease is put in doubt instead of being granted again
	AttemptsMax    uint32        // from this attempt on, an expired lease is put in doubt; 0: no cap; Abandon raises it
	Window         time.Duration // the redelivery window
	Retention      time.Duration // how long a record is kept; at least Window
	HoldMax        time.Duration // maximum duration of one grant, including extensions
	ResultBytesMax int32
}

// Record is the stored state of a key. The zero value is an absent record.
type Record struct {
	Key       Key
	Version   int64 // +1 with every write
	State     State
	Takeover  Takeover
	Abandoned bool   // the latest attempt was released before its work started
	Attempt   uint32 // 1 for the first attempt of this generation
	AttemptID AttemptID
	Fence     Fence
	Digests   []Digest
	EventTime Time // 0: not given

	ClaimedAt  Time // first grant of this generation
	GrantedAt  Time // latest grant
	LeaseUntil Time // exclusive: at exactly LeaseUntil the lease has expired
	HoldUntil  Time // upper limit for lease extensions
	ExpiresAt  Time // exclusive: at exactly ExpiresAt the record has expired
	EndedAt    Time // when it was completed, released, put in doubt or forgotten
	// GraceUntil is set if the lease expired during an outage of Warifu. Until then, the event is kept
	// for its holder to report on. Drivers do not store it: the server adds it to what it reads.
	GraceUntil Time

	Policy     Policy
	Completion *Completion // nil unless Completed
	// History encodes callers, earlier attempts and operator actions. It is opaque to drivers, and
	// is nil if nothing was recorded. Timeline decodes it.
	History []byte
	// Progress encodes the crashes and the retry schedule. It is opaque to drivers, and is nil unless the
	// record is unfinished and an attempt has failed, crashed or been retried. DecodeProgress decodes it.
	Progress []byte
	// Steps encodes the name, status and time of each step, and outlasts the completion. StepResults encodes
	// their results, and is nil once the event is finished. Like a completion's body, it is left out of
	// lists. Both are opaque to drivers. DecodeSteps and DecodeStepResults decode them.
	Steps, StepResults []byte
	// StepState sums the steps up. It is NoSteps once the event is finished.
	StepState StepState
}

// Live reports whether the record's attempt holds an unexpired lease.
func (r *Record) Live(now Time) bool { return r.State == InProgress && now < r.LeaseUntil }

// Lapsed reports whether the record is in progress and its lease has expired.
func (r *Record) Lapsed(now Time) bool { return r.State == InProgress && now >= r.LeaseUntil }

// InGrace reports whether the lease has expired, but its holder still has time to report.
func (r *Record) InGrace(now Time) bool { return r.Lapsed(now) && now < r.GraceUntil }

// forfeited reports whether the holder's lease and any grace period after it are over.
func (r *Record) forfeited(now Time) bool { return r.Lapsed(now) && now >= r.GraceUntil }

// Held reports whether an expired lease allows no other attempt: under HOLD, and while a step is open.
func (r *Record) Held() bool { return r.Policy.Hold || r.StepState == StepOpen }

// Effective returns the state that decisions use. The expired lease of a held record counts as InDoubt
// even before the lease monitor, a background job, has stored that state.
func (r *Record) Effective(now Time) State {
	if r.forfeited(now) && r.Held() {
		return InDoubt
	}
	return r.State
}

// Expirable reports whether the record can expire. It cannot while its lease is live, or while it is
// or will be in doubt: the lease monitor may store that state much later.
func (r *Record) Expirable(now Time) bool {
	switch r.Effective(now) {
	case Completed, Forgotten:
		return true
	case Released:
		return !r.EndsInDoubt()
	case InProgress:
		return r.forfeited(now) && !r.EndsInDoubt()
	case Absent, InDoubt:
	}
	return false
}

// Expired reports whether claims by other attempts see the record as absent.
func (r *Record) Expired(now Time) bool { return now >= r.ExpiresAt && r.Expirable(now) }

// Sweepable reports whether the record has been expired for the grace period, and may be deleted.
// The grace period has two purposes. Fencing tokens come from the clock, so waiting gives the
// event's next record a larger token even if the clock is set back a little. And a delayed resend
// of the last attempt's claim still finds the record, instead of being granted as new.
func (r *Record) Sweepable(now Time, grace time.Duration) bool {
	return r.Expirable(now) && now >= r.ExpiresAt.Add(grace)
}

// AtCap reports whether a further attempt would exceed the attempt cap.
func (r *Record) AtCap() bool {
	return r.Policy.AttemptsMax > 0 && r.Attempt >= r.Policy.AttemptsMax
}

// EndsInDoubt reports whether the record will be in doubt unless a worker acts: when its lease expires, or,
// if only its steps are the reason, in place of its expiry.
func (r *Record) EndsInDoubt() bool {
	return r.leaseEndsInDoubt() || r.StepState != NoSteps && (r.State == InProgress || r.State == Released)
}

func (r *Record) leaseEndsInDoubt() bool { return r.State == InProgress && (r.Held() || r.AtCap()) }

// dueForDoubt is Overdue without the grace period.
func (r *Record) dueForDoubt(now Time) bool {
	return r.leaseEndsInDoubt() && now >= r.LeaseUntil || r.EndsInDoubt() && now >= r.ExpiresAt
}

// Overdue reports whether the lease monitor should put the record in doubt.
func (r *Record) Overdue(now Time) bool { return r.dueForDoubt(now) && !r.InGrace(now) }

// Owner reports whether the attempt ID and fencing token are those of the record's latest grant.
func (r *Record) Owner(a AttemptID, f Fence) bool {
	return r.State != Absent && r.AttemptID == a && r.Fence == f
}

// extendExpiry runs after every write. It keeps the record for at least one redelivery window after
// the write or the end of the lease, whichever is later.
func (r *Record) extendExpiry(now Time) {
	r.ExpiresAt = max(r.ExpiresAt, max(now, r.LeaseUntil).Add(r.Policy.Window))
}
