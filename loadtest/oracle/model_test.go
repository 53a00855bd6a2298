package oracle_test

import (
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/oracle"
	"github.com/warifu/warifu/storage/storagetest/testseed"
)

// lie is what a server of the model does wrong.
type lie int

const (
	honest lie = iota
	grantsTwice
	repeatsFences
	forgetsCompletions
	replaysOthers
	staysInProgress
	inventsDuplicates
	storesStaleResults
	lies
)

// record is what the model's server keeps of an event.
type record struct {
	fence int64
	until time.Duration
	done  bool
	by    int64
}

// server follows the contract as far as a load test meets it, but for one lie.
type server struct {
	lie     lie
	records [5]record
	fence   int64
}

const lease = 50 * time.Millisecond

func (s *server) claim(n uint64, at time.Duration) oracle.Claim {
	r := &s.records[n]
	switch {
	case s.lie == inventsDuplicates && !r.done && r.fence == 0:
		return oracle.Claim{Answer: oracle.Duplicate, Result: result(n, 1)}
	case r.done && s.lie == staysInProgress:
		return oracle.Claim{Answer: oracle.InProgress}
	case r.done && s.lie != forgetsCompletions:
		by := r.by
		if s.lie == replaysOthers {
			by++
		}
		return oracle.Claim{Answer: oracle.Duplicate, Result: result(n, by)}
	case r.fence != 0 && at < r.until && s.lie != grantsTwice && !r.done:
		return oracle.Claim{Answer: oracle.InProgress}
	}
	if s.lie != repeatsFences || r.fence == 0 {
		s.fence++
		r.fence = s.fence
	}
	r.until = at + lease
	return oracle.Claim{Answer: oracle.Granted, Fence: r.fence, Lease: lease}
}

func (s *server) complete(n uint64, fence int64) bool {
	r := &s.records[n]
	if (r.fence != fence || r.done) && s.lie != storesStaleResults && r.by != fence {
		return false
	}
	r.done, r.by = true, fence
	return true
}

// call is one that is under way: decided somewhere between its sending and its
// answer.
type call struct {
	n             uint64
	sent, decides time.Duration
	answers       time.Duration
	decided, lost bool
	claim         oracle.Claim
	fence         int64 // of a completion; 0: it is a claim
	accepted      bool
	attempt       [16]byte
}

// history lets calls of many clients overlap at random and returns what the oracle
// finds. Answers come up to three leases late, and one of ten is lost.
func history(seed uint64, what lie) (found []*oracle.Violation) {
	rng := rand.New(rand.NewPCG(seed, 3))
	o, s := oracle.New(result), &server{lie: what}
	note := func(v *oracle.Violation) {
		if v != nil {
			found = append(found, v)
		}
	}
	some := func(most time.Duration) time.Duration { return 1 + time.Duration(rng.Int64N(int64(most))) }
	var calls []*call // under way
	sends := 0
	send := func(at time.Duration, n uint64, fence int64) {
		c := &call{n: n, sent: at, fence: fence, lost: rng.IntN(10) == 0}
		c.decides = at + some(lease/2)
		c.answers = c.decides + some(lease/2)
		if rng.IntN(10) == 0 {
			c.answers += 3 * lease
		}
		if fence != 0 {
			o.Completing(n)
		} else {
			o.Asking(n)
			sends++
			c.attempt[0], c.attempt[1] = byte(sends), byte(sends>>8)
		}
		calls = append(calls, c)
	}
	next := time.Duration(1)
	for at := time.Duration(1); at < 2*time.Second; at += time.Millisecond {
		calls = slices.DeleteFunc(calls, func(c *call) bool { return c.answers == 0 })
		if at >= next && at < time.Second {
			send(at, rng.Uint64N(5), 0)
			next = at + some(lease/3)
		}
		for _, c := range calls {
			switch {
			case !c.decided && c.decides <= at && c.fence == 0:
				c.decided, c.claim = true, s.claim(c.n, at)
			case !c.decided && c.decides <= at:
				c.decided, c.accepted = true, s.complete(c.n, c.fence)
			case c.decided && c.answers > 0 && c.answers <= at && c.fence != 0:
				c.answers = 0
				note(o.Completed(c.n, &oracle.Completion{Sent: c.sent, Answered: at, Fence: c.fence, Acknowledged: c.accepted && !c.lost}))
			case c.decided && c.answers > 0 && c.answers <= at:
				c.answers = 0
				c.claim.Sent, c.claim.Answered, c.claim.Attempt = c.sent, at, c.attempt
				if c.lost {
					c.claim = oracle.Claim{Sent: c.sent, Answered: at}
				}
				note(o.Claimed(c.n, &c.claim))
				if c.claim.Answer == oracle.Granted && rng.IntN(5) > 0 {
					send(at+some(lease/4), c.n, c.claim.Fence)
				}
			}
		}
	}
	o.Settle(oracle.All, func(n uint64) {
		found = append(found, &oracle.Violation{Event: n, Rule: oracle.RuleOneWinner, What: "nobody"})
	})
	return found
}

// TestModel: an honest server is never accused, and each lie is found. Not in all
// histories: an answer that was lost, or that overlapped, may have been the lie.
func TestModel(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	histories := uint64(40)
	if os.Getenv("WARIFU_SOAK") != "" {
		histories = 1000
	}
	for i := range histories {
		if found := history(seed+i, honest); len(found) > 0 {
			t.Fatalf("history %d: an honest server broke %+v", seed+i, found[0])
		}
	}
	rules := map[lie]string{
		grantsTwice: oracle.RuleOneWinner, repeatsFences: oracle.RuleFence, forgetsCompletions: oracle.RuleCompleted,
		replaysOthers: oracle.RuleReplay, staysInProgress: oracle.RuleCompleted, inventsDuplicates: oracle.RuleUnfounded,
		storesStaleResults: oracle.RuleOneWinner,
	}
	// How many histories show it at least, far below how many do.
	least := map[lie]int{
		grantsTwice: 20, repeatsFences: 20, forgetsCompletions: 36, replaysOthers: 36, staysInProgress: 36, inventsDuplicates: 36, storesStaleResults: 2,
	}
	for what := honest + 1; what < lies; what++ {
		caught := 0
		for i := range histories {
			for _, v := range history(seed+i, what) {
				if v.Rule == rules[what] {
					caught++
					break
				}
			}
		}
		if caught < least[what]*int(histories)/40 {
			t.Errorf("lie %d (%s): %d of %d histories show it", what, rules[what], caught, histories)
		} else {
			t.Logf("lie %d (%s): found in %d of %d histories", what, rules[what], caught, histories)
		}
	}
}
