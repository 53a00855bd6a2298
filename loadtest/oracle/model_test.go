package oracle_test

import (
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/oracle"
	"github.com/warifu/warifu/sdk/go/shared/testseed"
)

// The oracle watches a load test's requests and responses, and reports violations of the
// service's guarantees. This file runs it against a model server with one injected bug.

// bug is a way in which the model server breaks the contract.
type bug int

const (
	noBug bug = iota
	grantsTwice
	repeatsFences
	forgetsCompletions
	replaysWrongResult
	staysInProgress
	inventsDuplicates
	storesStaleResults
	bugCount
)

// record is what the model's server keeps of an event.
type record struct {
	fence       int64
	leaseEnd    time.Duration
	done        bool
	completedBy int64
}

// modelServer implements claims and completions correctly, except for one bug.
type modelServer struct {
	bug     bug
	records [5]record
	fence   int64
}

const lease = 50 * time.Millisecond

func (s *modelServer) claim(n uint64, at time.Duration) oracle.Claim {
	r := &s.records[n]
	switch {
	case s.bug == inventsDuplicates && !r.done && r.fence == 0:
		return oracle.Claim{Answer: oracle.Duplicate, Result: result(n, 1)}
	case r.done && s.bug == staysInProgress:
		return oracle.Claim{Answer: oracle.InProgress}
	case r.done && s.bug != forgetsCompletions:
		by := r.completedBy
		if s.bug == replaysWrongResult {
			by++
		}
		return oracle.Claim{Answer: oracle.Duplicate, Result: result(n, by)}
	case r.fence != 0 && at < r.leaseEnd && s.bug != grantsTwice && !r.done:
		return oracle.Claim{Answer: oracle.InProgress}
	}
	if s.bug != repeatsFences || r.fence == 0 {
		s.fence++
		r.fence = s.fence
	}
	r.leaseEnd = at + lease
	return oracle.Claim{Answer: oracle.Granted, Fence: r.fence, Lease: lease}
}

func (s *modelServer) complete(n uint64, fence int64) bool {
	r := &s.records[n]
	if (r.fence != fence || r.done) && s.bug != storesStaleResults && r.completedBy != fence {
		return false
	}
	r.done, r.completedBy = true, fence
	return true
}

// call is a claim or completion in flight. The server decides it at some time between
// the request and the response.
type call struct {
	n              uint64
	sent, decideAt time.Duration
	respondAt      time.Duration
	decided, lost  bool
	claim          oracle.Claim
	fence          int64 // set for a completion, 0 for a claim
	accepted       bool
	attempt        [16]byte
}

// runRandomHistory overlaps calls of many clients at random, and returns the violations
// that the oracle finds. One response in ten is three leases late, and one in ten is lost.
func runRandomHistory(seed uint64, injected bug) (found []*oracle.Violation) {
	rng := rand.New(rand.NewPCG(seed, 3))
	o, s := oracle.New(result), &modelServer{bug: injected}
	note := func(v *oracle.Violation) {
		if v != nil {
			found = append(found, v)
		}
	}
	upTo := func(most time.Duration) time.Duration { return 1 + time.Duration(rng.Int64N(int64(most))) }
	var calls []*call // in flight
	sends := 0
	send := func(at time.Duration, n uint64, fence int64) {
		c := &call{n: n, sent: at, fence: fence, lost: rng.IntN(10) == 0}
		c.decideAt = at + upTo(lease/2)
		c.respondAt = c.decideAt + upTo(lease/2)
		if rng.IntN(10) == 0 {
			c.respondAt += 3 * lease
		}
		if fence != 0 {
			o.Completing(n) // a completion is sent
		} else {
			o.Asking(n) // a claim is sent
			sends++
			c.attempt[0], c.attempt[1] = byte(sends), byte(sends>>8)
		}
		calls = append(calls, c)
	}
	next := time.Duration(1)
	// Clients send claims during the first second. The second one lets the calls finish.
	for at := time.Duration(1); at < 2*time.Second; at += time.Millisecond {
		calls = slices.DeleteFunc(calls, func(c *call) bool { return c.respondAt == 0 })
		if at >= next && at < time.Second {
			send(at, rng.Uint64N(5), 0)
			next = at + upTo(lease/3)
		}
		for _, c := range calls {
			switch {
			case !c.decided && c.decideAt <= at && c.fence == 0:
				c.decided, c.claim = true, s.claim(c.n, at)
			case !c.decided && c.decideAt <= at:
				c.decided, c.accepted = true, s.complete(c.n, c.fence)
			case c.decided && c.respondAt > 0 && c.respondAt <= at && c.fence != 0:
				c.respondAt = 0
				note(o.Completed(c.n, &oracle.Completion{Sent: c.sent, Answered: at, Fence: c.fence, Acknowledged: c.accepted && !c.lost}))
			case c.decided && c.respondAt > 0 && c.respondAt <= at:
				c.respondAt = 0
				c.claim.Sent, c.claim.Answered, c.claim.Attempt = c.sent, at, c.attempt
				if c.lost {
					c.claim = oracle.Claim{Sent: c.sent, Answered: at}
				}
				note(o.Claimed(c.n, &c.claim))
				if c.claim.Answer == oracle.Granted && rng.IntN(5) > 0 {
					send(at+upTo(lease/4), c.n, c.claim.Fence)
				}
			}
		}
	}
	// Settle reports the events that were claimed but never granted.
	o.Settle(oracle.All, func(n uint64) {
		found = append(found, &oracle.Violation{Event: n, Rule: oracle.RuleOneWinner, What: "no winner"})
	})
	return found
}

// A bug need not be found in every history, because a lost or overlapping response can
// hide it.
func TestOracleFindsEachServerBugWithoutFalsePositives(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	histories := uint64(40)
	if os.Getenv("WARIFU_SOAK") != "" {
		histories = 1000
	}
	for i := range histories {
		if found := runRandomHistory(seed+i, noBug); len(found) > 0 {
			t.Fatalf("history %d: violation %+v from a correct server, want none", seed+i, found[0])
		}
	}
	rules := map[bug]string{
		grantsTwice: oracle.RuleOneWinner, repeatsFences: oracle.RuleFence, forgetsCompletions: oracle.RuleCompleted,
		replaysWrongResult: oracle.RuleReplay, staysInProgress: oracle.RuleCompleted, inventsDuplicates: oracle.RuleUnfounded,
		storesStaleResults: oracle.RuleOneWinner,
	}
	// The minimum number of histories in 40 that must reveal each bug. Far more usually do.
	minCaught := map[bug]int{
		grantsTwice: 20, repeatsFences: 20, forgetsCompletions: 36, replaysWrongResult: 36, staysInProgress: 36, inventsDuplicates: 36, storesStaleResults: 2,
	}
	for injected := noBug + 1; injected < bugCount; injected++ {
		caught := 0
		for i := range histories {
			for _, v := range runRandomHistory(seed+i, injected) {
				if v.Rule == rules[injected] {
					caught++
					break
				}
			}
		}
		if caught < minCaught[injected]*int(histories)/40 {
			t.Errorf("bug %d (%s): found in %d of %d histories, want at least %d in 40", injected, rules[injected], caught, histories, minCaught[injected])
		} else {
			t.Logf("bug %d (%s): found in %d of %d histories", injected, rules[injected], caught, histories)
		}
	}
}
