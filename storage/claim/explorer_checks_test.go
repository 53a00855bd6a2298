//go:build !race

package claim

import (
	"fmt"
	"reflect"
)

// The invariants that the model checker (explorer_test.go) verifies after every step:
//
//   - I1: each grant has a higher fencing token than the one before.
//   - I2: at most one attempt holds a live lease.
//   - I3: a completed event is not granted again, and its result does not change.
//   - I4: only the owner of the last grant changes the record.
//   - I5: a resent claim returns the same grant.
//
// Under the HOLD policy or at the attempt cap, an event whose lease expires is in doubt: it is not
// granted again until an operator resolves it. A client abandons an attempt whose grant it never
// received. A Verb is an operator's action, and a forgotten record is a tombstone.
// explorer_progress_test.go has the invariants of gates and saves.

// ledger is the checker's own account of the grants and promises so far, kept apart from the store.
type ledger struct {
	last          grantOwner // the last grant, kept after its record is swept
	number        uint32     // its attempt number
	counted       uint32     // the attempts of its generation that were not abandoned
	leaseExpired  bool       // a lease expired, and only abandoned attempts followed before the last grant
	abandoned     bool       // the last grant was abandoned
	leaseUntil    Time       // the end of its lease
	finished      bool       // completed, released, or resolved by an operator
	doubt         bool       // written in doubt, not resolved
	expires       Time       // the last expiry that was written
	reported      *Completion
	reportedUntil Time // the expiry that was reported with the completion
	progress      progressLedger
}

// noteReported records that a client received a completion.
func (p *ledger) noteReported(c *Completion, till Time) {
	switch {
	case c == nil:
	case p.reported == nil:
		p.reported, p.reportedUntil = c, till
	default: // a later, earlier-expiring reply does not revoke the first one
		p.reportedUntil = max(p.reportedUntil, till)
	}
}

// countAttempts tracks the attempt count and the takeover cause, which an abandoned attempt must not change.
func (p *ledger) countAttempts(cur, next *Record, granted bool, by writeCause) {
	switch {
	case by.owner == Abandon:
		p.counted, p.abandoned = p.counted-1, true
	case granted && next.Attempt == 1:
		p.counted, p.leaseExpired, p.abandoned = 1, false, false
	case granted:
		p.counted, p.leaseExpired, p.abandoned = p.counted+1, p.followsExpiredLease(cur), false
	}
}

func (p *ledger) followsExpiredLease(cur *Record) bool {
	return cur.State != Released || p.abandoned && p.leaseExpired
}

func (p *ledger) live(now Time) bool { return p.last.fence != 0 && !p.finished && now < p.leaseUntil }

// writeCause identifies the writer and the kind of write.
type writeCause struct {
	by    AttemptID      // the attempt that sent the claim or the owner call
	kind  SwapKind       // set for a compare-and-swap
	owner TransitionKind // set for Complete, Extend, Release and Abandon
	verb  *Verb          // set for an operator's action
	req   *Request       // set for a claim's swap
	save  *pendingSave   // set for a save
}

func (x *explorer) violate(format string, args ...any) {
	if x.broken == "" {
		x.broken = fmt.Sprintf(format, args...)
	}
}

// write stores a record and checks that it may be stored.
func (x *explorer) write(w *modelState, next Record, by writeCause) {
	cur, p := w.rec, &w.ledger
	if next.ExpiresAt < max(w.now, next.LeaseUntil).Add(next.Policy.Window) {
		x.violate("expiry: a record is kept for less than a window")
	}
	if cur.State != Absent && next.Version <= cur.Version {
		x.violate("a write did not increase the version")
	}
	granted := cur.State == Absent || next.Fence != cur.Fence || next.AttemptID != cur.AttemptID
	if granted {
		x.checkGrant(w, &next)
	} else {
		x.checkChange(w, &next, by)
	}
	x.trackProgress(w, &next, granted, by)
	w.rec = &next
	p.countAttempts(cur, &next, granted, by)
	p.leaseUntil, p.expires = next.LeaseUntil, next.ExpiresAt
	if granted {
		p.last, p.number, p.finished, p.reported = grantOwner{next.AttemptID, next.Fence}, next.Attempt, false, nil
	}
	p.doubt = next.State == InDoubt
	if next.State != InProgress && next.State != InDoubt {
		p.finished = true
	}
	if by.verb != nil && by.verb.Kind == Forget {
		p.reported = nil // an operator may discard a result, as an exception to I3
	}
	if by.kind == Retain {
		p.reportedUntil = min(p.reportedUntil, next.ExpiresAt) // an operator may also shorten its retention
	}
	if by.verb != nil {
		if ruling, _ := x.rules.rule(by.verb, w.rec, w.now); ruling != Done {
			x.violate("a verb resent after it took effect does not return Done")
		}
	}
}

// checkGrant checks a new grant before it is stored.
func (x *explorer) checkGrant(w *modelState, next *Record) {
	p, cur, now := &w.ledger, w.rec, w.now
	switch {
	case p.last.fence == 0:
		return
	case next.Fence <= p.last.fence:
		x.violate("I1: fence %d is granted after %d", next.Fence, p.last.fence)
	case p.live(now):
		x.violate("I2: a second grant while the lease of the first lives")
	case p.reported != nil && (now < p.reportedUntil || x.hasEventTime):
		x.violate("I3: a completed event is granted again")
	case next.AttemptID == p.last.attempt && (cur.State != Absent || now < p.expires.Add(shortGrace)):
		x.violate("I5: a resend of the last attempt is a new grant")
	case x.policy.Hold && !p.finished:
		x.violate("HOLD: granted again although the last attempt's outcome is unknown")
	case p.doubt:
		x.violate("IN_DOUBT: granted again without being resolved")
	case x.policy.AttemptsMax > 0 && p.counted >= x.policy.AttemptsMax && !p.finished && now < p.expires:
		x.violate("cap: attempt %d granted of at most %d", p.counted+1, x.policy.AttemptsMax)
	case next.Attempt == 1 && now >= x.cutoff:
		x.violate("TOO_OLD: a first grant for a key whose record may have expired")
	case next.Attempt != 1 && x.contentDiffers(p.last.attempt, next.AttemptID):
		x.violate("MISMATCH: a takeover with different content")
	case next.Attempt != 1 && next.Attempt != cur.Attempt+1:
		x.violate("attempt %d follows attempt %d", next.Attempt, cur.Attempt)
	case next.Attempt != 1 && (next.Takeover == LeaseLapsed) != p.followsExpiredLease(cur):
		x.violate("takeover: the grant hides or invents an expired lease")
	}
}

// checkChange checks a change to the record of the same grant before it is stored.
func (x *explorer) checkChange(w *modelState, next *Record, by writeCause) {
	p, cur, now := &w.ledger, w.rec, w.now
	own := by.by == p.last.attempt
	// Only the clock may have moved between the operator's read and the write. A lease
	// that was live under HOLD can then be in doubt without any write.
	seen := by.verb == nil || by.verb.Fence == cur.Fence && (by.verb.State == cur.Effective(now) || by.verb.State == cur.State)
	switch {
	case by.owner != 0: // checkReply covers owner calls
	case by.kind == Renew && (!own || p.live(now)), by.kind == RecordOwn && !own, by.kind == NoSwap,
		by.kind == TakeOver, by.kind == BeginAnew:
		x.violate("I4: a claim that is not the owner's changed the record")
	case by.kind == PutInDoubt && (p.live(now) || p.finished):
		x.violate("a grant that is live or finished was put in doubt")
	case by.kind == PutInDoubt && !x.policy.Hold && p.counted < x.policy.AttemptsMax:
		x.violate("cap: in doubt after %d attempts that may have run", p.counted)
	case by.kind == Forget && p.live(now):
		x.violate("a live grant was forgotten")
	case by.kind == ResolveComplete && cur.Effective(now) != by.verb.State:
		x.violate("resolve: an operator completed a claim in another state than the expected one")
	case by.kind == ResolveComplete && cur.Expired(now):
		x.violate("resolve: an operator completed an expired record")
	case by.kind == ResolveRetry && cur.State != InProgress && cur.State != InDoubt && by.verb.State != Released:
		x.violate("an operator released a finished claim")
	case !seen:
		x.violate("an operator changed a record that differs from the one they read")
	}
	switch {
	case by.kind == Retain:
		x.checkRetain(w, next)
	case by.kind == Slide && !(cur.State == Completed && now < cur.ExpiresAt && onlyExtendsExpiry(cur, next)):
		x.violate("sliding: more than the expiry of a completed record was changed, or after it")
	case by.kind == Slide && next.ExpiresAt != now.Add(cur.Policy.Retention) && next.ExpiresAt != cur.ExpiresAt:
		x.violate("sliding: not kept for one retention from now")
	case cur.State == Completed && by.kind != Forget && by.kind != Slide:
		x.violate("I3: a completed record was changed")
	case cur.State == Forgotten:
		x.violate("a tombstone was changed")
	case next.LeaseUntil < cur.LeaseUntil || next.ExpiresAt < cur.ExpiresAt:
		x.violate("a write shortened what was promised")
	case next.LeaseUntil > max(cur.LeaseUntil, cur.HoldUntil) && by.kind != Renew:
		x.violate("a lease was extended beyond the maximum hold")
	}
}

// checkRetain checks a change of the record's window and retention before it is stored.
func (x *explorer) checkRetain(w *modelState, next *Record) {
	cur, same := w.rec, *next
	same.Version, same.ExpiresAt, same.Policy = cur.Version, cur.ExpiresAt, cur.Policy
	follows := cur.Policy
	follows.Window, follows.Retention = x.newPolicy.Window, x.newPolicy.Retention
	switch {
	case !reflect.DeepEqual(*cur, same) || next.Policy != follows:
		x.violate("retain: more than window, retention and expiry was changed")
	case cur.Expired(w.now):
		x.violate("retain: an expired record was revived")
	case next.ExpiresAt < next.ClaimedAt.Add(x.newPolicy.Retention):
		x.violate("retain: forgotten before the new retention ends")
	case cur.State == Forgotten && next.ExpiresAt < cur.ExpiresAt:
		x.violate("retain: a tombstone expires earlier")
	case cur.Policy.Retention <= x.newPolicy.Retention && next.ExpiresAt < cur.ExpiresAt:
		x.violate("retain: a longer retention shortened the expiry")
	}
}

// onlyExtendsExpiry reports whether next differs from cur only in a later or equal expiry.
func onlyExtendsExpiry(cur, next *Record) bool {
	same := *next
	same.Version, same.ExpiresAt = cur.Version, cur.ExpiresAt
	return reflect.DeepEqual(*cur, same) && next.ExpiresAt >= cur.ExpiresAt
}

// checkReply checks the reply to Complete, Extend or Release. The owner is the holder of the last grant.
func (x *explorer) checkReply(w *modelState, t *Transition, applied bool, r Reply) {
	p, stored := &w.ledger, w.rec.State != Absent
	owns := stored && p.last == grantOwner{t.Attempt, t.Fence}
	completed := w.rec.State == Completed
	switch {
	case !owns && (applied || r.Status != Stale):
		x.violate("I4: %v for a caller that is not the owner", r.Status)
	case applied && t.Kind == Extend && !p.live(w.now):
		x.violate("I2: a lease was extended after its end")
	case r.Status == OK && t.Kind == Extend && r.Lease <= 0:
		x.violate("an extension leaves no lease")
	case owns && t.Kind == Complete && r.Status == Stale && w.rec.State != Forgotten:
		x.violate("the owner's completion was refused")
	case owns && t.Kind == Complete && completed && (r.Status == OK) != t.Completion.Same(w.rec.Completion):
		x.violate("I3: %v for a completion of a completed record", r.Status)
	case r.Status == OK && r.ExpiresAt < w.now && applied:
		x.violate("a completion was acknowledged as already expired")
	}
}

// checkAbandon checks the reply to Abandon. Only the latest attempt, while unfinished, may change the record.
func (x *explorer) checkAbandon(w *modelState, t *Transition, applied bool, r Reply) {
	p := &w.ledger
	holds := w.rec.State != Absent && p.last.attempt == t.Attempt && !p.finished
	switch {
	case applied && !holds:
		x.violate("I4: an attempt that does not hold the event released it")
	case holds && (!applied || r.Status != OK || r.State != Released):
		x.violate("abandon: an attempt that never ran still holds the event")
	}
}

// contentDiffers reports whether two attempts send different content. All grants of one
// record generation have the same content.
func (x *explorer) contentDiffers(a, b AttemptID) bool {
	return x.otherContent && (a == attemptB) != (b == attemptB)
}

// hasActiveRecord reports whether the stored record is unexpired and not a tombstone.
func (w *modelState) hasActiveRecord() bool {
	s := w.rec.State
	return s != Absent && s != Forgotten && (w.now < w.ledger.expires || w.ledger.doubt)
}

// checkAnswer checks the decision for a claim against the ledger and the stored record.
func (x *explorer) checkAnswer(w *modelState, r *Request, a Answer) {
	p, now := &w.ledger, w.now
	own := p.last.attempt == r.Attempt && w.rec.State != Absent
	grantedNow := a.Decision == Granted && !a.Recorded
	replayed := a.Decision == Duplicate && a.Completion.Same(p.reported)
	recorded := a.Recorded && own && r.Record.Same(p.reported)
	switch {
	case grantedNow && (!own || p.finished || now >= p.leaseUntil):
		x.violate("I2: GRANTED for an attempt that does not hold a live lease")
	case grantedNow && (a.Fence != p.last.fence || a.Attempt != p.number || a.Lease != p.leaseUntil.Sub(now)):
		x.violate("I5: GRANTED is not the grant that is stored: %+v", a)
	case a.Recorded && !(own && w.rec.State == Completed && r.Record.Same(w.rec.Completion)):
		x.violate("Recorded is set, but the record does not hold this attempt's completion")
	case p.reported != nil && now < p.reportedUntil && !replayed && !recorded && a.Decision != Mismatch:
		x.violate("I3: %v for a completed event, or another result", a.Decision)
	case p.live(now) && own && p.progress.reported && a.Decision != AttemptEnded:
		x.violate("gate: %v for an attempt that has failed", a.Decision)
	case p.live(now) && own && !p.progress.reported && !grantedNow && a.Decision != Mismatch:
		x.violate("I5: %v for a resend of a live grant", a.Decision)
	case p.live(now) && !own && a.Decision != HeldByOther && a.Decision != Mismatch:
		x.violate("I2: %v while another attempt's lease lives", a.Decision)
	case a.Decision == HeldByOther && a.RetryAfter != p.leaseUntil.Sub(now):
		x.violate("retry after %v, but the lease ends in %v", a.RetryAfter, p.leaseUntil.Sub(now))
	case a.Decision == Mismatch && !x.contentDiffers(p.last.attempt, r.Attempt):
		x.violate("MISMATCH among equal contents")
	case a.Decision != Mismatch && x.contentDiffers(p.last.attempt, r.Attempt) && w.hasActiveRecord():
		x.violate("MISMATCH: %v for other content under the same ID", a.Decision)
	case a.Decision == Undecided || a.Decision == Unprotected:
		x.violate("%v is not a decision of the store", a.Decision)
	}
}
