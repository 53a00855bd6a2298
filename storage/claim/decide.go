package claim

import "time"

// Decision is the result of a claim.
type Decision uint8

// The decisions. AttemptEnded means that the requesting attempt has released its grant or reported a
// failure, or that an operator made Warifu forget the event. The API returns it as an error.
// Unprotected never comes from Decide: servers and clients use it when they fail open.
const (
	Undecided Decision = iota
	Granted
	Duplicate
	HeldByOther // IN_PROGRESS on the wire
	Mismatch
	Doubtful // IN_DOUBT on the wire
	TooOld
	Unprotected
	AttemptEnded
	Deferred // only for a claim with a Gate
)

var decisionNames = [...]string{
	"UNDECIDED", "GRANTED", "DUPLICATE", "IN_PROGRESS", "MISMATCH",
	"IN_DOUBT", "TOO_OLD", "UNPROTECTED", "ATTEMPT_ENDED", "DEFERRED",
}

// String returns the decision's name in the API.
func (d Decision) String() string { return enumName(decisionNames[:], uint8(d)) }

// Request is one claim. The server has already validated it.
type Request struct {
	Key       Key
	Attempt   AttemptID
	Digests   []Digest
	EventTime Time // 0: not given
	// InsertBefore is the time from which the claim gets TOO_OLD if the event has no record; see
	// History.InsertBefore. Without an event time, it is the constant Never.
	InsertBefore Time
	// Restored is the time of a backup restore that may have lost this event's completion, or 0. A
	// record that has not been granted, or retried by an operator, since then yields TOO_OLD instead
	// of a new grant.
	Restored Time
	// Gate, if set, defers a takeover that comes too early or finds too many crashes.
	Gate *Gate
	// Basis, if set, must still be current when a store writes the grant.
	Basis *Basis
	// Recover is the fence of an attempt in doubt whose effect the caller has looked up, or 0.
	Recover Fence
	// Lookups holds what the caller has found out about that attempt's open steps, or nil.
	Lookups *StepChange
	Lease   time.Duration
	Policy  Policy // the current policy, which a first claim copies to the record
	// AcceptNoCommonScheme accepts digests that share no scheme with the stored ones. By default
	// they are a mismatch.
	AcceptNoCommonScheme bool
	// Sliding makes a duplicate extend the record's expiry. It comes from the current policy and
	// not from the record, because keeping a record longer is always safe.
	Sliding bool
	// Provisional means that the loss behind Restored is only suspected. Decide ignores it. The server
	// turns a TOO_OLD into a retryable error.
	Provisional bool
	// Observed means that the handler runs whatever the decision is. HasAlternative means that the
	// client claims again in another form after a mismatch. Only statistics read them.
	Observed, HasAlternative bool
	// Record, if set, makes this a one-shot claim: a single write grants the claim and completes it
	// with this result.
	Record *Completion
	// Caller and Description are stored in the record's history with a grant.
	Caller      Caller
	Description Description
}

// Basis is the cached registry state from which a server built a request. Another server may have
// changed that state, so a shared store checks it; see storage.ErrOutdated.
type Basis struct {
	// Marks holds the names of the restore marks, sorted.
	Marks []string
	// Consumer is the requested name: the key's consumer, or an alias of it. It is empty if the
	// registry does not define the tenant.
	Consumer string
}

// Answer is a decision and its details. A field labeled with a decision applies only to it.
type Answer struct {
	Decision   Decision
	Recorded   bool // GRANTED: the one-shot claim's completion is stored
	OwnAttempt bool // DUPLICATE: completed by the requesting attempt
	Takeover   Takeover
	Attempt    uint32
	Fence      Fence
	Lease      time.Duration // GRANTED: remaining lease
	RetryAfter time.Duration // IN_PROGRESS: the holder's remaining lease; DEFERRED: Standing.DueIn
	ExpiresAt  Time          // 0 if there is no record
	EndedAt    Time
	Age        time.Duration // DUPLICATE: time since the record's ClaimedAt
	Completion *Completion   // DUPLICATE
	Doubt      *Doubt        // IN_DOUBT: nil if the requesting attempt cannot recover the event
	Standing   *Standing     // DEFERRED, and GRANTED if the record has progress
	Steps      []StepRecord  // GRANTED, and without results with a Doubt
}

// Step is the result of Decide: a final Answer, an Insert of a new record, or a Swap, which is a
// compare-and-swap of the existing one. After either write, the caller calls Decide again with the
// record that the store returns.
//
// The exception is a Slide swap, which extends the expiry for a duplicate. Its Answer is already
// final, and deciding again only updates the reported expiry.
type Step struct {
	Answer Answer
	Swap   Swap // Kind is NoSwap if there is none
	Insert bool
}

// Decide returns the next step for request r, given the stored record. The zero record means that
// the key is absent. rec may be the record that r has just inserted: a first grant and its resend
// are handled identically.
func Decide(rec *Record, r *Request, now Time) Step {
	own := rec.State != Absent && rec.AttemptID == r.Attempt
	if rec.State == Absent || rec.State == Forgotten || (rec.Expired(now) && !own) {
		return decideAbsent(rec, r, now, own)
	}
	if a := Compare(rec.Digests, r.Digests); a == Differ || (a == NoCommon && !r.AcceptNoCommonScheme) {
		return finalStep(Answer{Decision: Mismatch})
	}
	switch rec.State {
	case Completed:
		return withSlide(duplicate(rec, r, own, now), rec, r, now)
	case InDoubt:
		return decideInDoubt(rec, r, now, own)
	case Released:
		if own {
			return finalStep(Answer{Decision: AttemptEnded})
		}
		return regrant(TakeOver, rec, r, now)
	case InProgress:
		return decideInProgress(rec, r, now, own)
	case Absent, Forgotten:
	}
	return finalStep(Answer{Decision: Doubtful}) // never grant on a state that this version does not know
}

func decideAbsent(rec *Record, r *Request, now Time, own bool) Step {
	switch {
	case own: // the request's own attempt was forgotten
		return finalStep(Answer{Decision: AttemptEnded})
	case now >= r.InsertBefore:
		return finalStep(Answer{Decision: TooOld})
	case rec.State == Absent:
		return Step{Insert: true}
	}
	return Step{Swap: beginAnew(rec, r, now)}
}

func decideInProgress(rec *Record, r *Request, now Time, own bool) Step {
	switch {
	case rec.Live(now) && own && r.Record != nil:
		return swapStep(RecordOwn, rec, r)
	case own && r.Record == nil && rec.Failed() && rec.Effective(now) != InDoubt: // a second run would skip the schedule
		return finalStep(Answer{Decision: AttemptEnded})
	case rec.Live(now) && own:
		return finalStep(grant(rec, now))
	case rec.postdated(now) > 0:
		return swapStep(Redate, rec, nil)
	case rec.Live(now):
		return finalStep(Answer{Decision: HeldByOther, RetryAfter: rec.LeaseUntil.Sub(now), ExpiresAt: rec.ExpiresAt})
	case rec.InGrace(now) && !own:
		return finalStep(Answer{Decision: HeldByOther, RetryAfter: rec.GraceUntil.Sub(now), ExpiresAt: rec.ExpiresAt})
	case rec.Held():
		return decideInDoubt(rec, r, now, own)
	case own:
		return regrant(Renew, rec, r, now)
	case rec.AtCap():
		return swapStep(PutInDoubt, rec, r)
	}
	return regrant(TakeOver, rec, r, now)
}

// regrant grants an unfinished record again. It returns TOO_OLD instead if the record predates a
// backup restore: a later attempt may have completed the event, which would then run twice. Its
// holder knows nothing about later attempts, so only an operator's release after the restore counts.
// The swap applies only if the record is still the one that was checked here.
func regrant(kind SwapKind, rec *Record, r *Request, now Time) Step {
	if r.Restored != 0 && rec.GrantedAt <= r.Restored && rec.retriedAt() <= r.Restored {
		return finalStep(Answer{Decision: TooOld})
	}
	if kind == TakeOver && rec.Overdue(now) { // its steps have kept it from expiring
		return swapStep(PutInDoubt, rec, r)
	}
	if kind == TakeOver {
		return takeOverStep(rec, r, now)
	}
	return swapStep(kind, rec, r)
}

// Stands reports whether Answer is final, whether or not the swap is applied.
func (s *Step) Stands() bool { return !s.Insert && (s.Swap.Kind == NoSwap || s.Swap.Kind == Slide) }

func finalStep(a Answer) Step { return Step{Answer: a} }

func grant(rec *Record, now Time) Answer {
	a := Answer{
		Decision: Granted, Takeover: rec.Takeover, Attempt: rec.Attempt, Fence: rec.Fence,
		Lease: rec.leaseLeft(now), ExpiresAt: rec.ExpiresAt, Steps: rec.StepsWithResults(),
	}
	if len(rec.Progress) > 0 {
		a.Standing = new(rec.Standing(now))
	}
	return a
}

// duplicate decides a claim on a completed record. A one-shot claim that finds its own attempt and
// result is a resend after a lost response, and gets the same grant. If its result differs, it gets
// DUPLICATE with the stored result.
func duplicate(rec *Record, r *Request, own bool, now Time) Answer {
	if own && r.Record != nil && r.Record.Same(rec.Completion) {
		return Answer{
			Decision: Granted, Recorded: true, Takeover: rec.Takeover, Attempt: rec.Attempt,
			Fence: rec.Fence, ExpiresAt: rec.ExpiresAt, EndedAt: rec.EndedAt,
		}
	}
	return Answer{
		Decision: Duplicate, OwnAttempt: own, Completion: rec.Completion,
		Attempt: rec.Attempt, ExpiresAt: rec.ExpiresAt, EndedAt: rec.EndedAt, Age: max(0, now.Sub(rec.ClaimedAt)),
	}
}
