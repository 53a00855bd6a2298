package claim

import (
	"math"
	"time"
)

// TransitionKind is an operation that a worker performs on its grant.
type TransitionKind uint8

// The kinds of transition.
const (
	Complete TransitionKind = iota + 1
	Extend
	Release
	// Abandon releases an attempt whose client never received the grant, and so has no fence.
	Abandon
)

// Transition is a write by a grant's owner. Attempt must match the record, and so must Fence unless
// Kind is Abandon.
type Transition struct {
	Kind       TransitionKind
	Key        Key
	Attempt    AttemptID
	Fence      Fence
	Lease      time.Duration // for Extend, measured from the store's current time
	Completion *Completion   // for Complete
	Basis      *Basis        // if set, must still be current for the reply to be Stale
}

// Status is the result of a transition.
type Status uint8

// The statuses of a transition. Stale and ResultConflict change nothing.
const (
	NoStatus Status = iota
	OK
	Stale
	ResultConflict
)

var statusNames = [...]string{"NONE", "OK", "STALE", "RESULT_CONFLICT"}

// String returns the status's name in the API.
func (s Status) String() string { return enumName(statusNames[:], uint8(s)) }

// Reply is the response to a transition.
type Reply struct {
	Status    Status
	State     State         // effective state after the call
	Lease     time.Duration // remaining lease after a successful Extend
	ExpiresAt Time
	Lost      bool // a completion found no record, which operators should know about
}

// Apply returns the updated record, whether it changed, and the reply. It defines the behaviour of
// Transition in every store.
func (t *Transition) Apply(cur *Record, now Time) (next Record, changed bool, reply Reply) {
	return t.ApplyDated(cur, now, now)
}

// ApplyDated is like Apply, but checks leases against `now` and computes new timestamps from
// `dated`. The two are equal unless the store's clock has jumped ahead. `dated` is then the time
// after the jump, so that nothing expires early if the jump turns out to be correct.
func (t *Transition) ApplyDated(cur *Record, now, dated Time) (next Record, changed bool, reply Reply) {
	if t.Kind == Abandon {
		return t.abandon(cur, now, dated)
	}
	if !cur.Owner(t.Attempt, t.Fence) {
		return Record{}, false, t.stale(cur, now)
	}
	switch t.Kind {
	case Complete:
		return t.complete(cur, now, dated)
	case Extend:
		return t.extend(cur, now, dated)
	case Release:
		return t.release(cur, now, dated)
	case Abandon:
	}
	return Record{}, false, t.stale(cur, now)
}

// Explain returns the reply for a transition that the store did not apply. It also reports whether
// the caller should retry, because the record has since changed so that the transition would apply.
func (t *Transition) Explain(cur *Record, now Time) (reply Reply, again bool) {
	_, changed, reply := t.Apply(cur, now)
	return reply, changed
}

// Applied returns the reply for a successful transition, given the record that it wrote.
func (t *Transition) Applied(rec *Record, now Time) Reply {
	r := Reply{Status: OK, State: rec.Effective(now), ExpiresAt: rec.ExpiresAt}
	if t.Kind == Extend {
		r.Lease = rec.leaseLeft(now)
	}
	return r
}

func (t *Transition) stale(cur *Record, now Time) Reply {
	return Reply{
		Status: Stale, State: cur.Effective(now), ExpiresAt: cur.ExpiresAt,
		Lost: t.Kind == Complete && cur.State == Absent,
	}
}

// complete accepts a late completion as long as its fence is current, even if the record is in
// doubt or released. The work is done, so this avoids a rerun.
func (t *Transition) complete(cur *Record, now, dated Time) (Record, bool, Reply) {
	switch cur.State {
	case InProgress, InDoubt, Released:
		next := *cur
		next.complete(t.Completion, dated)
		return t.changed(next, now, dated)
	case Completed:
		if cur.Completion.Same(t.Completion) {
			return Record{}, false, t.Applied(cur, now)
		}
		return Record{}, false, Reply{Status: ResultConflict, State: Completed, ExpiresAt: cur.ExpiresAt}
	case Absent, Forgotten:
	}
	return Record{}, false, t.stale(cur, now)
}

func (t *Transition) extend(cur *Record, now, dated Time) (Record, bool, Reply) {
	if !cur.Live(now) {
		return Record{}, false, t.stale(cur, now)
	}
	next := *cur
	if dated > now { // HoldUntil caps extensions and may predate the clock jump, so recompute it
		next.HoldUntil = max(cur.HoldUntil, dated.Add(cur.Policy.HoldMax))
	}
	next.LeaseUntil = max(cur.LeaseUntil, min(dated.Add(t.Lease), next.HoldUntil))
	return t.changed(next, now, dated)
}

func (t *Transition) release(cur *Record, now, dated Time) (Record, bool, Reply) {
	switch cur.State {
	case InProgress, InDoubt:
		next := *cur
		next.State, next.EndedAt = Released, dated
		return t.changed(next, now, dated)
	case Released:
		return Record{}, false, t.Applied(cur, now)
	case Absent, Completed, Forgotten:
	}
	return Record{}, false, t.stale(cur, now)
}

// abandon replies OK only if it writes. Clients resend it until the event is completed, because the
// attempt's claim may still be in flight.
func (t *Transition) abandon(cur *Record, now, dated Time) (Record, bool, Reply) {
	if cur.AttemptID == t.Attempt && (cur.State == InProgress || cur.State == InDoubt) {
		next := *cur
		next.State, next.EndedAt, next.Abandoned = Released, dated, true
		// The attempt never ran, so it must not count towards the cap. Its number is not reused,
		// because consumers take attempt 1 to mean that the event had no record.
		if limit := next.Policy.AttemptsMax; limit > 0 && limit < math.MaxUint32 {
			next.Policy.AttemptsMax++
		}
		return t.changed(next, now, dated)
	}
	if cur.Expired(now) { // a delayed claim would be granted
		return Record{}, false, Reply{Status: Stale, State: Absent}
	}
	return Record{}, false, t.stale(cur, now)
}

func (t *Transition) changed(next Record, now, dated Time) (Record, bool, Reply) {
	next.Version++
	next.extendExpiryDated(now, dated)
	return next, true, t.Applied(&next, now)
}
