package claim

import (
	"bytes"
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
	// SaveSteps stores reports of steps.
	SaveSteps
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
	Steps      *StepChange   // for SaveSteps
	Basis      *Basis        // if set, must still be current for the reply to be Stale
}

// Status is the result of a transition.
type Status uint8

// The statuses of a transition. Only OK changes anything.
const (
	NoStatus Status = iota
	OK
	Stale
	ResultConflict
	TooManySteps // the API returns it as an error
)

var statusNames = [...]string{"NONE", "OK", "STALE", "RESULT_CONFLICT", "TOO_MANY_STEPS"}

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
	case SaveSteps:
		return t.saveSteps(cur, now, dated)
	case Abandon:
	}
	return Record{}, false, t.stale(cur, now)
}

// Explain returns the reply for a transition that the store did not apply. It also reports whether
// the caller should retry, because the record has since changed so that the transition would apply.
// It rebases a save of steps on the record for that retry.
func (t *Transition) Explain(cur *Record, now Time) (reply Reply, again bool) {
	if t.Kind == SaveSteps {
		t.Steps = t.Steps.on(cur)
	}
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
	switch {
	case cur.releasable(now):
		next := *cur
		next.release(now, dated)
		return t.changed(next, now, dated)
	case cur.unfinished():
		return Record{}, false, t.Applied(cur, now)
	}
	return Record{}, false, t.stale(cur, now)
}

// releasable reports whether a release would change the record.
func (r *Record) releasable(now Time) bool {
	if r.StepState == StepOpen {
		return r.Live(now)
	}
	return r.State == InProgress || r.State == InDoubt
}

// saveSteps writes only if the change is based on the record's steps. Otherwise it has no status, and
// Explain gives the reply.
func (t *Transition) saveSteps(cur *Record, now, dated Time) (Record, bool, Reply) {
	if !cur.unfinished() || t.Steps.Starts() && !cur.Live(now) {
		return Record{}, false, t.stale(cur, now)
	}
	if !bytes.Equal(cur.Steps, t.Steps.Base) {
		return Record{}, false, Reply{}
	}
	plan := t.Steps.Plan()
	if !plan.Writes() {
		return Record{}, false, Reply{Status: plan.Status, State: cur.Effective(now), ExpiresAt: cur.ExpiresAt}
	}
	next := *cur
	next.applySteps(plan)
	if cur.State == InDoubt && cur.StepState == StepOpen && !next.Held() && !next.AtCap() { // the step was the only doubt
		next.State, next.EndedAt = InProgress, 0
	}
	// The record may join an index of leases now, and their readers have passed its old expiry.
	if next.State == InProgress {
		next.LeaseUntil = max(next.LeaseUntil, now)
	}
	return t.changed(next, now, dated)
}

// abandon replies OK only if it writes. Clients resend it until the event is completed, because the
// attempt's claim may still be in flight.
func (t *Transition) abandon(cur *Record, now, dated Time) (Record, bool, Reply) {
	if cur.AttemptID == t.Attempt && cur.releasable(now) {
		next := *cur
		if next.release(now, dated); cur.StepState == StepOpen { // the attempt has run after all
			return t.changed(next, now, dated)
		}
		next.Abandoned = true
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
