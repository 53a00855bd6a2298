//go:build !race

package claim

import (
	"fmt"
	"slices"
)

// modelState is the model checker's whole state for one key (see explorer_test.go). Each
// step copies it, and never changes what it points to.
type modelState struct {
	now     Time
	rec     *Record // State Absent: nothing is stored
	clients [2]client
	admin   operator
	monitor *Swap // the lease monitor's pending write
	retain  *Swap // the retention job's pending write
	save    *pendingSave
	ledger  ledger
}

// client sends claims. It also sends Complete, Extend and Release with each fencing token that it received.
type client struct {
	attempt AttemptID
	fence   Fence         // of the last grant that it received
	late    grantOwner    // an older grant whose packets are still in flight
	pending *pendingClaim // a claim between its two store calls
	// gaveUp means that it will run nothing under attempt. Its claims are now delayed packets.
	gaveUp bool
}

type grantOwner struct {
	attempt AttemptID
	fence   Fence
}

// pendingClaim is a claim that has read and decided, and has yet to write.
type pendingClaim struct {
	swap Swap // Kind NoSwap: an insert
	req  *Request
}

// operator has read the record once and chosen an action, which it may send any number of times.
type operator struct {
	verb *Verb
	swap *Swap // allowed, not yet written
}

type action uint8

const (
	claims action = iota
	claimsWithOutcome
	claimsGated
	claimsRestart
	claimCommits
	completes
	completesLate
	extends
	extendsLate
	releases
	releasesLate
	crashes
	abandons
	fails
	failsAndReleases
	givesUp
	givesUpLate
	timePasses
	timeAlmostPasses
	sweeps
	monitorReads
	monitorCommits
	adminResolvesComplete
	adminResolvesRetry
	adminForgets
	adminSends
	adminCommits
	retainReads
	retainCommits
	saveCommits
)

var actNames = [...]string{
	"claims", "claims with its outcome (one-shot)", "claims with a gate", "claims with a restart",
	"writes (second store call)", "completes", "completes with an older grant",
	"extends", "extends with an older grant", "releases", "releases with an older grant",
	"crashes and comes back with a new attempt", "abandons the attempt",
	"saves a failure", "saves a failure and releases", "gives the event up", "gives the event up with an older grant",
	"time passes to the next boundary", "time passes to 1 µs before the next boundary",
	"the sweeper sweeps", "the lease monitor reads", "the lease monitor's write commits",
	"the operator reads and chooses to complete", "the operator reads and chooses to retry", "the operator reads and chooses to forget",
	"the operator sends", "the operator's write commits", "the retention job reads", "the retention job's write commits",
	"the save's write commits",
}

// event is one thing that may happen next.
type event struct {
	act    action
	client uint8
	lost   bool // the reply does not arrive
}

func (e event) String() string {
	s := actNames[e.act]
	if e.act < timePasses {
		s = fmt.Sprintf("%c %s", 'A'+e.client, s)
	}
	if e.lost {
		s += ", and the reply is lost"
	}
	return s
}

// events lists what may happen in a scenario, with and without its reply.
func (s *scenario) events() (all []event) {
	for a := claims; a <= saveCommits; a++ {
		if slices.Contains(s.without, a) || !s.gated && slices.Contains(progressActions, a) {
			continue
		}
		all = append(all, event{act: a})
		if a < timePasses {
			all = append(all, event{act: a, client: 1})
		}
		if a <= completesLate {
			all = append(all, event{a, 0, true}, event{a, 1, true})
		}
	}
	return all
}

// explorer runs the steps of one scenario.
type explorer struct {
	*scenario
	requests map[AttemptID]*Request
	oneShots map[AttemptID]*Request // claims that also carry their result
	cutoff   Time                   // the instant from which an absent key is too old
	broken   string                 // the first invariant that the last step broke

	// Reused by every step, which would otherwise allocate them.
	transition Transition
	printer    fingerprinter
}

var (
	attemptA  = AttemptID{15: 1}
	attemptB  = AttemptID{15: 2}
	attemptA2 = AttemptID{15: 3} // A after its crash
	outcomes  = map[AttemptID]*Completion{
		attemptA: result("done by A"), attemptB: result("done by B"), attemptA2: result("done by A, restarted"),
	}
	operatorResult = result("ruled done by the operator")
)

func (x *explorer) initialState() modelState {
	x.requests, x.oneShots = map[AttemptID]*Request{}, map[AttemptID]*Request{}
	x.cutoff = Never
	if x.hasEventTime { // the event time is now, so it is too old after one retention
		h := History{Retention: x.policy.Retention}
		if x.retain { // raised or lowered before anything was claimed here
			h = History{Retention: x.newPolicy.Retention, Raises: []Raise{{At: Never, From: x.policy.Retention}}}
		}
		x.cutoff = h.InsertBefore(start, 0)
	}
	for attempt, outcome := range outcomes {
		r := Request{Key: key, Attempt: attempt, Digests: sameDigests, InsertBefore: x.cutoff, Lease: shortLease, Policy: x.policy, Sliding: x.sliding}
		if x.otherContent && attempt == attemptB {
			r.Digests = changedDigests
		}
		x.requests[attempt] = &r
		x.oneShots[attempt] = new(r)
		x.oneShots[attempt].Record = outcome
	}
	w := modelState{now: start, rec: &Record{}}
	w.clients[0].attempt, w.clients[1].attempt = attemptA, attemptB
	return w
}

// step applies e to w. It returns false where e cannot happen or would
// change nothing that another event does not.
func (x *explorer) step(w *modelState, e event) bool {
	x.broken = ""
	c := &w.clients[e.client]
	possible := true
	switch e.act {
	case claims:
		possible = c.pending == nil && x.insertOrGet(w, c, x.requests[c.attempt], e.lost)
	case claimsWithOutcome:
		possible = c.pending == nil && e.client == 0 && x.insertOrGet(w, c, x.oneShots[c.attempt], e.lost)
	case claimsGated, claimsRestart:
		possible = c.pending == nil && (e.act == claimsGated || e.client == 0) && x.insertOrGet(w, c, x.withGate(e, c.attempt), e.lost)
	case fails, failsAndReleases, givesUp:
		possible = x.sendSave(w, e.act, grantOwner{c.attempt, c.fence})
	case givesUpLate:
		possible = x.sendSave(w, e.act, c.late)
	case saveCommits:
		possible = x.commitSave(w)
	case claimCommits:
		possible = c.pending != nil && x.commitClaim(w, c, e.lost)
	case completes, extends, releases:
		possible = c.fence != 0 && x.ownerCall(w, e, grantOwner{c.attempt, c.fence})
	case completesLate, extendsLate, releasesLate:
		possible = c.late.fence != 0 && x.ownerCall(w, e, c.late)
	case crashes:
		possible = c.attempt == attemptA
		c.late, c.fence, c.attempt, c.gaveUp = grantOwner{c.attempt, c.fence}, 0, attemptA2, false
	case abandons:
		possible = c.fence == 0 && x.abandon(w, c)
	case timePasses, timeAlmostPasses:
		possible = x.advanceTime(w, e.act == timeAlmostPasses)
	case sweeps:
		possible = x.sweep(w)
	case monitorReads, monitorCommits:
		possible = x.stepLeaseMonitor(w, e.act == monitorCommits)
	case adminResolvesComplete, adminResolvesRetry, adminForgets, adminSends, adminCommits:
		possible = x.stepOperator(w, e.act)
	case retainReads, retainCommits:
		possible = x.stepRetentionJob(w, e.act == retainCommits)
	}
	return possible
}

// insertOrGet is InsertOrGet and the decision on its result.
func (x *explorer) insertOrGet(w *modelState, c *client, r *Request, lost bool) bool {
	if w.rec.State == Absent && w.now < r.InsertBefore {
		x.write(w, x.rules.fresh(r, w.now, 0), writeCause{by: r.Attempt})
	}
	return x.answer(w, c, r, lost)
}

// commitClaim is Replace and the decision on its result. A claim that only slides the
// expiry already has its decision, and decides again only if its write applied.
func (x *explorer) commitClaim(w *modelState, c *client, lost bool) bool {
	todo := c.pending
	c.pending = nil
	if todo.swap.Kind == NoSwap {
		return x.insertOrGet(w, c, todo.req, lost)
	}
	if after, applied := x.rules.swap(&todo.swap, w.rec, w.now, 0); applied {
		if after.Fence > Fence(w.now)+fencesAhead {
			return false
		}
		x.write(w, after, writeCause{by: todo.req.Attempt, kind: todo.swap.Kind, req: todo.req})
	} else if todo.swap.Kind == Slide {
		return !lost
	}
	return x.answer(w, c, todo.req, lost)
}

// answer decides, and either starts the next store call or responds to the client. Losing
// a reply is a distinct step only if the reply would have informed the client.
func (x *explorer) answer(w *modelState, c *client, r *Request, lost bool) bool {
	step := x.rules.decide(w.rec, r, w.now)
	x.checkGateStep(w, r, &step)
	if step.Insert || step.Swap.Kind != NoSwap {
		c.pending = &pendingClaim{step.Swap, r}
	}
	if !step.Stands() {
		return !lost
	}
	a := step.Answer
	x.checkAnswer(w, r, a)
	informative := a.Decision == Duplicate || a.Decision == Granted
	if informative && !lost && r.Attempt == c.attempt && !c.gaveUp { // a crashed client receives nothing
		w.ledger.noteReported(a.Completion, a.ExpiresAt)
		if a.Recorded {
			w.ledger.noteReported(r.Record, a.ExpiresAt)
		} else if a.Decision == Granted && a.Fence != c.fence {
			c.late, c.fence = grantOwner{c.attempt, c.fence}, a.Fence
		}
	}
	return informative || !lost
}

// abandon gives up an attempt for which the client has received no grant, in case the store made one.
func (x *explorer) abandon(w *modelState, c *client) bool {
	c.gaveUp = true
	t := &x.transition
	*t = Transition{Kind: Abandon, Key: key, Attempt: c.attempt}
	after, applied, reply := x.rules.transition(t, w.rec, w.now)
	x.checkAbandon(w, t, applied, reply)
	if applied {
		x.write(w, after, writeCause{by: c.attempt, owner: Abandon})
	}
	return true
}

// ownerCall sends Complete, Extend or Release in one store call.
func (x *explorer) ownerCall(w *modelState, e event, o grantOwner) bool {
	t := &x.transition
	*t = Transition{Key: key, Attempt: o.attempt, Fence: o.fence}
	switch e.act {
	case completes, completesLate:
		t.Kind, t.Completion = Complete, outcomes[o.attempt]
	case extends, extendsLate:
		t.Kind, t.Lease = Extend, shortLease
	default:
		t.Kind = Release
	}
	after, applied, reply := x.rules.transition(t, w.rec, w.now)
	x.checkReply(w, t, applied, reply)
	if applied {
		x.write(w, after, writeCause{by: o.attempt, owner: t.Kind})
	}
	if t.Kind == Complete && reply.Status == OK && !e.lost {
		w.ledger.noteReported(t.Completion, reply.ExpiresAt)
	}
	return !e.lost || reply.Status == OK
}
