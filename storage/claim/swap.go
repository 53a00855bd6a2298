package claim

import (
	"cmp"
	"time"
)

// SwapKind names a compare-and-set on a record that was read before.
type SwapKind uint8

// The kinds of swap. They are issued by claims, by operators, and by the background job that looks
// for expired leases. A one-shot claim is one that carries its completion (Request.Record).
const (
	NoSwap          SwapKind = iota
	BeginAnew                // grant an expired or forgotten event as if it were new
	TakeOver                 // grant to another attempt after a release or lease expiry, or to recover
	Renew                    // give the same attempt a new lease after its lease expired
	RecordOwn                // store a one-shot claim's completion when its attempt already has the grant
	PutInDoubt               // see Record.Overdue
	ResolveComplete          // admin: in progress, released or in doubt -> completed
	ResolveRetry             // admin: unfinished -> released, with no crashes and no schedule
	Forget                   // admin: discard the result, so that the event can run again
	Slide                    // a duplicate postpones a completed record's expiry
	Retain                   // admin: apply the consumer's current redelivery window and retention
	Redate                   // shorten a lease that was granted while the clock was wrongly set to the future
	SaveProgress             // the owner reports a failure
)

// SetsHistory reports whether swaps of this kind replace the record's history.
func (k SwapKind) SetsHistory() bool {
	return k == BeginAnew || k == TakeOver || k == ResolveComplete || k == ResolveRetry || k == Forget
}

// SetsProgress reports whether swaps of this kind replace the record's progress. Whatever completes,
// forgets or begins a record anew drops it.
func (k SwapKind) SetsProgress() bool { return k == TakeOver || k == ResolveRetry || k == SaveProgress }

// Swap changes one record if its fence and version are still the ones that were read. Each kind
// also has a guard, a condition on the record's state that must hold at the time of the write.
type Swap struct {
	Kind    SwapKind
	Key     Key
	Fence   Fence
	Version int64
	Request *Request    // for BeginAnew, TakeOver, Renew and RecordOwn
	Result  *Completion // for ResolveComplete
	// Expected is the effective state that the operator saw. ResolveComplete requires it at the time
	// of the write, because a lease expires without a new version. The zero value means InDoubt.
	Expected State
	// Window and Retention are the new values for Retain.
	Window, Retention time.Duration

	// From is the state that was read, and Digests are the record's new digests. The version check
	// keeps both valid, so a driver need not recompute them.
	From    State
	Digests []Digest
	// History is the record's new history, if Kind.SetsHistory is true.
	History []byte
	// Progress is the record's new progress, if Kind.SetsProgress is true.
	Progress []byte
	// Release makes SaveProgress release the grant too.
	Release bool
	// Steps, if set, makes TakeOver or ResolveRetry change the steps that were read.
	Steps *StepChange
}

// NewSwap returns a swap that expects rec's fence and version. req may be nil if the kind does not
// use Swap.Request.
func NewSwap(kind SwapKind, rec *Record, req *Request) Swap {
	s := Swap{
		Kind: kind, Key: rec.Key, Fence: rec.Fence, Version: rec.Version, Request: req,
		From: rec.State, Digests: digestsAfter(kind, rec, req), History: rec.History, Progress: rec.Progress,
	}
	switch {
	case kind == BeginAnew && req != nil:
		s.History = req.AppendHistory(nil)
	case kind == TakeOver && req != nil:
		s.History = historyAfterGrant(rec, req)
		if req.Lookups != nil && rec.StepState == StepOpen {
			s.Steps = req.Lookups.on(rec)
		}
	case kind == ResolveRetry: // the attempt counts as reported, so that its delayed save cannot undo the retry
		s.Progress = (&Progress{Reported: rec.Attempt}).Encode()
	}
	return s
}

// beginAnew is NewSwap for BeginAnew. A forgotten record keeps its history, which
// explains why the event ran again. An expired record's history is erased.
func beginAnew(rec *Record, req *Request, now Time) Swap {
	s := NewSwap(BeginAnew, rec, req)
	if !rec.Expired(now) {
		s.History = historyAfterGrant(rec, req)
	}
	return s
}

// digestsAfter returns the record's digests after the swap. If a takeover's digests agree with the
// stored ones, the record keeps both sets, so that clients can migrate to a new digest scheme.
func digestsAfter(kind SwapKind, rec *Record, req *Request) []Digest {
	switch {
	case kind == Forget:
		return nil
	case kind == BeginAnew && req != nil:
		return req.Digests
	case kind == TakeOver && req != nil && Compare(rec.Digests, req.Digests) == Agree:
		return union(rec.Digests, req.Digests)
	}
	return rec.Digests
}

func swapStep(kind SwapKind, rec *Record, r *Request) Step {
	return Step{Swap: NewSwap(kind, rec, r)}
}

// Fresh returns the record of a first grant at the given time. floor is the lowest fence to issue.
// Stores raise it after a restore or the loss of recent writes, so that no fence is issued twice.
func Fresh(r *Request, now Time, floor Fence) Record {
	rec := Record{
		Key: r.Key, Version: 1, State: InProgress, Attempt: 1, AttemptID: r.Attempt,
		Fence: max(Fence(now), floor), Digests: r.Digests, EventTime: r.EventTime,
		ClaimedAt: now, GrantedAt: now, LeaseUntil: now.Add(r.Lease),
		HoldUntil: now.Add(max(r.Policy.HoldMax, r.Lease)),
		ExpiresAt: now.Add(r.Policy.Retention), Policy: r.Policy, History: r.AppendHistory(nil),
	}
	rec.extendExpiry(now)
	rec.completeOneShot(r, now)
	return rec
}

// completeOneShot completes a newly granted record if the claim carries a completion.
func (r *Record) completeOneShot(req *Request, now Time) {
	if req.Record != nil {
		r.complete(req.Record, now)
	}
}

func (r *Record) complete(c *Completion, now Time) {
	r.State, r.Completion, r.EndedAt, r.Progress = Completed, c, now, nil
	r.StepState, r.StepResults = NoSteps, nil
}

// release ends the grant. With an open step it only ends the lease, which puts the event in doubt. The lease
// monitor then stores that state, and reports it like any other.
func (r *Record) release(now, dated Time) {
	if r.StepState == StepOpen {
		r.LeaseUntil = min(r.LeaseUntil, now)
		return
	}
	r.State, r.EndedAt = Released, dated
}

// Apply returns the updated record. If the guard fails it returns false, and the store must change
// nothing. It defines the behaviour of Replace in every store.
func (s *Swap) Apply(cur *Record, now Time, floor Fence) (Record, bool) {
	return s.ApplyDated(cur, now, now, floor)
}

// ApplyDated is like Apply, but takes two times. It checks the guard at `now`, the store time, and
// computes new timestamps from `dated`. They are normally equal. If the wall clock jumps from 10:00
// to 12:00 and the store does not trust the jump yet, `now` is 10:00 and `dated` is 12:00. A lease
// counted from 10:00 would expire as soon as the store accepted the jump.
func (s *Swap) ApplyDated(cur *Record, now, dated Time, floor Fence) (Record, bool) {
	if cur.State == Absent || cur.Fence != s.Fence || cur.Version != s.Version || !s.guard(cur, now) {
		return Record{}, false
	}
	next := *cur
	if s.Kind.SetsProgress() {
		next.Progress = s.Progress
	}
	if s.Steps != nil {
		next.applySteps(s.Steps.Plan())
	}
	switch s.Kind {
	case BeginAnew:
		next = FreshDated(s.Request, now, dated, max(floor, cur.Fence+1))
	case TakeOver:
		next.takeOver(s, dated, max(floor, Fence(now)))
	case Renew:
		next.LeaseUntil = dated.Add(s.Request.Lease)
		next.HoldUntil = dated.Add(max(cur.Policy.HoldMax, s.Request.Lease))
		next.completeOneShot(s.Request, dated)
	case RecordOwn:
		next.completeOneShot(s.Request, dated)
	case PutInDoubt:
		next.State, next.EndedAt = InDoubt, dated
	case ResolveComplete:
		next.complete(s.Result, dated)
	case ResolveRetry:
		next.release(now, dated)
	case Forget:
		next.forget(dated)
	case Slide:
		next.ExpiresAt = max(cur.ExpiresAt, dated.Add(cur.Policy.Retention))
	case Retain:
		next.retain(s)
	case Redate:
		next.redate(now)
	case SaveProgress:
		if s.Release {
			next.release(now, dated)
		}
	case NoSwap:
		return Record{}, false
	}
	if s.Kind.SetsHistory() {
		next.History = s.History
	}
	next.Version = cur.Version + 1
	next.extendExpiryDated(now, dated)
	return next, true
}

// guard is the part of a swap's condition that depends on state and time.
func (s *Swap) guard(cur *Record, now Time) bool {
	switch s.Kind {
	case BeginAnew:
		return (cur.State == Forgotten || cur.Expired(now)) && now < s.Request.InsertBefore
	case TakeOver:
		return cur.State == Released || (cur.Lapsed(now) && !cur.leaseEndsInDoubt()) || s.Request.recovers(cur, now)
	case Renew:
		return cur.Lapsed(now) && !cur.Held() && cur.AttemptID == s.Request.Attempt
	case RecordOwn:
		return cur.State == InProgress && cur.AttemptID == s.Request.Attempt
	case PutInDoubt:
		return cur.dueForDoubt(now)
	case ResolveComplete:
		return cur.unfinished() && cur.Effective(now) == cmp.Or(s.Expected, InDoubt) && !cur.Expired(now)
	case ResolveRetry, SaveProgress:
		return cur.unfinished()
	case Forget:
		return !cur.Live(now) && cur.State != Forgotten
	case Slide:
		return cur.slidable(now)
	case Redate:
		return cur.postdated(now) > 0
	case Retain:
		return cur.retainable(s, now)
	case NoSwap:
	}
	return false
}

// takeOver starts the next attempt. It keeps the policy, ClaimedAt and EventTime.
func (r *Record) takeOver(s *Swap, now Time, floor Fence) {
	req, cause := s.Request, LeaseLapsed
	// An abandoned attempt never saw its cause, so it passes an expired lease on.
	if r.State == Released && (!r.Abandoned || r.Takeover != LeaseLapsed) {
		cause = AttemptReleased
	}
	r.Digests, r.Abandoned = s.Digests, false
	r.State, r.Takeover, r.Attempt, r.AttemptID = InProgress, cause, r.Attempt+1, req.Attempt
	r.Fence = max(r.Fence+1, floor)
	r.GrantedAt, r.LeaseUntil, r.EndedAt = now, now.Add(req.Lease), 0
	r.HoldUntil = now.Add(max(r.Policy.HoldMax, req.Lease))
	r.completeOneShot(req, now)
}

// forget drops the digests, the result, the progress and the steps. It keeps the fence and the attempt ID, so that a delayed
// request from that attempt cannot recreate the record.
func (r *Record) forget(now Time) {
	r.State, r.EndedAt = Forgotten, now
	r.Completion, r.Digests, r.EventTime, r.Progress = nil, nil, 0, nil
	r.StepState, r.Steps, r.StepResults = NoSteps, nil, nil
}
