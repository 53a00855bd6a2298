package storagetest

import (
	"bytes"
	"fmt"

	"github.com/warifu/warifu/storage/claim"
)

// Event is one operation in a sequential history, with its result and the record before and after
// it. Exactly one of Request, Transition and Swap is set.
type Event struct {
	Now           claim.Time
	Before, After claim.Record

	Request *claim.Request
	Answer  claim.Answer

	Transition *claim.Transition
	Reply      claim.Reply

	Swap *claim.Swap // an update by a background job, an operator or a save; it was applied if Before and After differ
}

func (ev *Event) key() claim.Key {
	switch {
	case ev.Request != nil:
		return ev.Request.Key
	case ev.Transition != nil:
		return ev.Transition.Key
	}
	return ev.Swap.Key
}

// CheckInvariants checks a history against the ownership, durability and resend invariants (I1 to
// I5 in docs/reference/guarantees.md). It uses only observed results, so it can also find bugs in the
// in-memory model that stores are compared with. A history omits sweeps, because they must not
// affect any decision.
func CheckInvariants(history []Event) error {
	keys := map[claim.Key]*keyHistory{}
	for i := range history {
		ev := &history[i]
		k := keys[ev.key()]
		if k == nil {
			k = &keyHistory{}
			keys[ev.key()] = k
		}
		if err := k.check(ev); err != nil {
			return fmt.Errorf("event %d of %d, key %+v, at %v: %w\nbefore %s\nafter  %s",
				i, len(history), ev.key(), ev.Now.Std(), err, show(ev.Before), show(ev.After))
		}
	}
	return nil
}

// keyHistory tracks the guarantees that earlier responses gave for one key.
type keyHistory struct {
	fence   claim.Fence     // the last grant's fencing token
	attempt claim.AttemptID // the last grant's attempt
	until   claim.Time      // the last grant's lease expiry; 0 if the grant has ended

	done    *claim.Completion // the acknowledged result
	expires claim.Time        // duplicates must get that result until this time
}

func (k *keyHistory) check(ev *Event) error {
	after := &ev.After
	if !SameRecord(ev.Before, *after) && after.ExpiresAt < max(ev.Now, after.LeaseUntil).Add(after.Policy.Window) {
		return fmt.Errorf("written, but expires within a window, at %v", after.ExpiresAt.Std())
	}
	if (len(after.Progress) > 0 || len(after.StepResults) > 0 || after.StepState != claim.NoSteps) && (after.State == claim.Completed || after.State == claim.Forgotten) {
		return fmt.Errorf("%s, but it has progress", after.State)
	}
	switch {
	case ev.Request != nil:
		return k.checkClaim(ev)
	case ev.Transition != nil:
		return k.checkTransition(ev)
	}
	return k.checkSwap(ev)
}

func (k *keyHistory) checkClaim(ev *Event) error {
	r, a := ev.Request, &ev.Answer
	if k.done != nil && ev.Now < k.expires {
		if err := k.checkReplay(r, a); err != nil {
			return err
		}
	}
	changed := !SameRecord(ev.Before, ev.After)
	switch a.Decision {
	case claim.Granted:
		return k.checkGrant(ev, changed)
	case claim.Doubtful: // a claim that reaches Policy.AttemptsMax may change the record, by putting it in doubt
		k.until = 0
	case claim.Duplicate:
		if changed {
			return k.checkSlide(ev, r.Sliding && a.ExpiresAt == ev.After.ExpiresAt)
		}
	case claim.HeldByOther, claim.Mismatch, claim.TooOld, claim.AttemptEnded, claim.Deferred:
		if changed {
			return fmt.Errorf("I4: a claim answered %s changed the record", a.Decision)
		}
	case claim.Undecided, claim.Unprotected:
		return fmt.Errorf("answered %s", a.Decision)
	}
	return nil
}

// checkReplay checks that a claim of a completed event returns the acknowledged result.
func (k *keyHistory) checkReplay(r *claim.Request, a *claim.Answer) error {
	switch {
	case a.Decision == claim.Mismatch:
		return nil
	case a.Decision == claim.Granted && a.Recorded && r.Attempt == k.attempt && r.Record.Same(k.done):
		return nil // a resend of the request that both claimed the event and stored the result
	case a.Decision != claim.Duplicate:
		return fmt.Errorf("I3: completed, but a claim is answered %s", a.Decision)
	case a.Completion == nil || !a.Completion.Same(k.done) || !bytes.Equal(a.Completion.Body, k.done.Body):
		return fmt.Errorf("I3: the replayed result differs from the acknowledged one")
	}
	return nil
}

// checkSlide checks a write under sliding retention, where a duplicate keeps a completed record for
// longer. The write may only extend the expiry.
func (k *keyHistory) checkSlide(ev *Event, allowed bool) error {
	before, same := ev.Before, ev.After
	same.Version, same.ExpiresAt = before.Version, before.ExpiresAt
	if !allowed || before.State != claim.Completed || ev.Now >= before.ExpiresAt ||
		!SameRecord(before, same) || ev.After.ExpiresAt < before.ExpiresAt {
		return fmt.Errorf("I4: a duplicate wrote something other than a sliding extension that its answer reports")
	}
	k.expires = max(k.expires, ev.After.ExpiresAt)
	return nil
}

// checkRetain checks that a policy change altered only the window, retention and expiry. An
// administrator may shorten the retention, so from here on duplicates must get the stored result
// only until the new expiry.
func (k *keyHistory) checkRetain(ev *Event) error {
	before, same := ev.Before, ev.After
	same.Version, same.ExpiresAt = before.Version, before.ExpiresAt
	same.Policy.Window, same.Policy.Retention = before.Policy.Window, before.Policy.Retention
	switch {
	case !SameRecord(before, same):
		return fmt.Errorf("a retention change altered more than the window, retention and expiry")
	case before.Expired(ev.Now):
		return fmt.Errorf("a retention change revived an expired record")
	case ev.After.ExpiresAt < ev.After.ClaimedAt.Add(ev.After.Policy.Retention):
		return fmt.Errorf("kept for less than its retention")
	case before.State == claim.Forgotten && ev.After.ExpiresAt < before.ExpiresAt:
		return fmt.Errorf("a tombstone is kept for less than before")
	}
	if k.done != nil {
		k.expires = ev.After.ExpiresAt
	}
	return nil
}

func (k *keyHistory) checkGrant(ev *Event, changed bool) error {
	r, a := ev.Request, &ev.Answer
	if a.Fence == k.fence {
		if r.Attempt != k.attempt {
			return fmt.Errorf("I1: fence %d was granted to another attempt before", a.Fence)
		}
		if ev.Now < k.until && r.Record == nil && (changed || ev.Now.Add(a.Lease) != k.until) {
			return fmt.Errorf("I5: a resend changed a live grant")
		}
	} else {
		if a.Fence < k.fence {
			return fmt.Errorf("I1: fence %d follows %d", a.Fence, k.fence)
		}
		if ev.Now < k.until {
			return fmt.Errorf("I2: granted while the lease of fence %d lives until %v", k.fence, k.until.Std())
		}
	}
	if a.Takeover == claim.NoTakeover && a.Attempt != 1 {
		return fmt.Errorf("attempt %d has no takeover cause", a.Attempt)
	}
	k.fence, k.attempt, k.until, k.done = a.Fence, r.Attempt, ev.Now.Add(a.Lease), nil
	if a.Recorded {
		k.until, k.done, k.expires = 0, r.Record, a.ExpiresAt
	}
	return nil
}

func (k *keyHistory) checkTransition(ev *Event) error {
	t, changed := ev.Transition, !SameRecord(ev.Before, ev.After)
	fence := t.Fence
	if t.Kind == claim.Abandon { // the attempt ID alone identifies the owner
		fence = ev.Before.Fence
	}
	if !ev.Before.Owner(t.Attempt, fence) && (changed || ev.Reply.Status == claim.OK) {
		return fmt.Errorf("I4: not the owner, but answered %s, changed %t", ev.Reply.Status, changed)
	}
	if ev.Reply.Status != claim.OK {
		if changed {
			return fmt.Errorf("I4: answered %s, but changed the record", ev.Reply.Status)
		}
		return nil
	}
	if fence != k.fence || t.Attempt != k.attempt {
		return fmt.Errorf("I4: fence %d was accepted, but the last grant has %d", fence, k.fence)
	}
	switch t.Kind {
	case claim.Complete:
		if k.done != nil && !k.done.Same(t.Completion) {
			return fmt.Errorf("I3: a second result was acknowledged")
		}
		if k.done == nil {
			k.done = t.Completion
		}
		k.until, k.expires = 0, ev.Reply.ExpiresAt
	case claim.Extend:
		k.until = ev.Now.Add(ev.Reply.Lease)
	case claim.Release, claim.Abandon:
		k.until = 0
	case claim.SaveSteps:
	}
	return nil
}

func (k *keyHistory) checkSwap(ev *Event) error {
	if SameRecord(ev.Before, ev.After) {
		return nil
	}
	switch ev.Swap.Kind {
	case claim.Slide:
		return k.checkSlide(ev, true)
	case claim.Retain:
		return k.checkRetain(ev)
	case claim.SaveProgress:
		lease := ev.Before.LeaseUntil
		if ev.Swap.Release && ev.Before.StepState == claim.StepOpen { // such a release only ends the lease
			lease = min(lease, ev.Now)
		}
		if ev.After.LeaseUntil != lease || ev.After.ExpiresAt < ev.Before.ExpiresAt {
			return fmt.Errorf("a save changed the lease or shortened the expiry")
		}
		if !ev.Swap.Release {
			return nil
		}
	case claim.PutInDoubt:
		if ev.Now < k.until {
			return fmt.Errorf("I2: a live lease was put in doubt")
		}
	case claim.ResolveComplete:
		k.done, k.expires = ev.Swap.Result, ev.After.ExpiresAt
	case claim.ResolveRetry:
	case claim.Forget:
		k.done = nil
	case claim.NoSwap, claim.Redate, claim.BeginAnew, claim.TakeOver, claim.Renew, claim.RecordOwn:
		return fmt.Errorf("kind %d is a claim's, not an operator's", ev.Swap.Kind)
	}
	k.until = 0
	return nil
}
