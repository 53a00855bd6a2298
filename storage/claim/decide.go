package claim

import "time"

// Decision is the answer to a claim.
type Decision uint8

// The decisions of the contract. AttemptEnded is not one of them on the wire:
// it is the refusal of a request whose own attempt was released or forgotten.
// Unprotected is never decided here, only by those who could not ask.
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
)

var decisionNames = [...]string{
	"UNDECIDED", "GRANTED", "DUPLICATE", "IN_PROGRESS", "MISMATCH",
	"IN_DOUBT", "TOO_OLD", "UNPROTECTED", "ATTEMPT_ENDED",
}

// String returns the decision's name in the contract.
func (d Decision) String() string { return name(decisionNames[:], uint8(d)) }

// Request is one claim as the store and the rules see it, validated once at
// the edge.
type Request struct {
	Key       Key
	Attempt   AttemptID
	Digests   []Digest
	EventTime Time // 0: not given
	// InsertBefore is the instant from which an absent key is TOO_OLD; see
	// History.InsertBefore. Never when no event time is given.
	InsertBefore Time
	// Restored is the instant of a restore that may have lost this event's end: a
	// record that was neither granted nor released since is TOO_OLD where it would
	// be granted again. 0: there is none, or it is no matter of this claim.
	Restored Time
	Lease    time.Duration
	Policy   Policy // in force now; snapshotted when a life begins
	// AcceptNoCommonScheme is the consumer's policy for digests that share no
	// scheme with the stored ones; by default they are a mismatch.
	AcceptNoCommonScheme bool
	// Sliding: a duplicate extends what is remembered. It is the policy in force,
	// not that of the record: to remember for longer breaks no promise.
	Sliding bool
	// Record is the outcome of a one-shot claim: it is stored with the grant,
	// in one write.
	Record *Completion
	// Caller is stored in the record's history with a grant.
	Caller Caller
}

// Answer is a decision and what belongs to it.
type Answer struct {
	Decision   Decision
	Recorded   bool // GRANTED: the outcome given with the claim is stored
	OwnAttempt bool // DUPLICATE: completed by the asking attempt
	Takeover   Takeover
	Attempt    uint32
	Fence      Fence
	Lease      time.Duration // GRANTED: what is left of it
	RetryAfter time.Duration // IN_PROGRESS: what is left of the holder's lease
	ExpiresAt  Time          // 0 where nothing is kept
	EndedAt    Time
	Age        time.Duration // DUPLICATE: since the first claim of this life
	Completion *Completion   // DUPLICATE
}

// Step is what a claim needs next: nothing (the answer stands), a swap (the
// answer to it is found by deciding again on what the store then returns), or
// an insert (the key is absent and not too old). With a Slide the answer stands
// as well: where that is applied, deciding again finds its new expiry.
type Step struct {
	Answer Answer
	Swap   Swap // Kind NoSwap: none
	Insert bool
}

// Decide answers request r on the stored record, which may be what r itself
// has just inserted: a fresh grant and the resend of one are the same case.
// The zero record means that the key is absent.
func Decide(rec *Record, r *Request, now Time) Step {
	own := rec.State != Absent && rec.AttemptID == r.Attempt
	if rec.State == Absent || rec.State == Forgotten || (rec.Expired(now) && !own) {
		return decideAbsent(rec, r, now, own)
	}
	if a := Compare(rec.Digests, r.Digests); a == Differ || (a == NoCommon && !r.AcceptNoCommonScheme) {
		return answered(Answer{Decision: Mismatch})
	}
	switch rec.State {
	case Completed:
		return slid(duplicate(rec, r, own, now), rec, r, now)
	case InDoubt:
		return answered(Answer{Decision: Doubtful})
	case Released:
		if own {
			return answered(Answer{Decision: AttemptEnded})
		}
		return regrant(TakeOver, rec, r)
	case InProgress:
		return decideInProgress(rec, r, now, own)
	case Absent, Forgotten:
	}
	return answered(Answer{Decision: Doubtful}) // a state this binary does not know: never a grant
}

func decideAbsent(rec *Record, r *Request, now Time, own bool) Step {
	switch {
	case own: // only FORGOTTEN comes here with its own attempt
		return answered(Answer{Decision: AttemptEnded})
	case now >= r.InsertBefore:
		return answered(Answer{Decision: TooOld})
	case rec.State == Absent:
		return Step{Insert: true}
	}
	return Step{Swap: beginAnew(rec, r, now)}
}

func decideInProgress(rec *Record, r *Request, now Time, own bool) Step {
	switch {
	case rec.Live(now) && own && r.Record != nil:
		return swap(RecordOwn, rec, r)
	case rec.Live(now) && own:
		return answered(grant(rec, now))
	case rec.postdated(now) > 0:
		return swap(Redate, rec, nil)
	case rec.Live(now):
		return answered(Answer{Decision: HeldByOther, RetryAfter: rec.LeaseUntil.Sub(now), ExpiresAt: rec.ExpiresAt})
	case rec.Policy.Hold:
		return answered(Answer{Decision: Doubtful})
	case own:
		return regrant(Renew, rec, r)
	case rec.AtCap():
		return swap(PutInDoubt, rec, r)
	}
	return regrant(TakeOver, rec, r)
}

// regrant grants what was begun and not completed, unless that is only what a backup
// says: the completion may be lost, as that of an absent key may. The swap's version
// guards the times that are looked at, so stores need not know of restores.
func regrant(kind SwapKind, rec *Record, r *Request) Step {
	if r.Restored != 0 && max(rec.GrantedAt, rec.EndedAt) <= r.Restored {
		return answered(Answer{Decision: TooOld})
	}
	return swap(kind, rec, r)
}

// Stands reports whether the answer is final whatever becomes of the swap.
func (s *Step) Stands() bool { return !s.Insert && (s.Swap.Kind == NoSwap || s.Swap.Kind == Slide) }

func answered(a Answer) Step { return Step{Answer: a} }

func grant(rec *Record, now Time) Answer {
	return Answer{
		Decision: Granted, Takeover: rec.Takeover, Attempt: rec.Attempt, Fence: rec.Fence,
		Lease: rec.leaseLeft(now), ExpiresAt: rec.ExpiresAt,
	}
}

// duplicate answers a claim on a completed record. A one-shot claim that meets
// its own record had its reply lost: it is granted again, as it was. One that
// brings another result than it recorded is told what is stored.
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
