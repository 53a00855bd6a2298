package oracle_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/oracle"
)

// The oracle watches a load test's requests and responses, and reports violations of the
// service's guarantees. A fence is a fencing token. IN_DOUBT means that a lease expired without
// a completion. An unprotected run is a handler that ran without a grant, during an outage.

// result is the result that the holder of a fencing token stores for event n.
func result(n uint64, fence int64) []byte { return fmt.Appendf(nil, "%d by %d", n, fence) }

// step reports one request or response about event 7 to the oracle. The constructors
// below take the times of the request and of the response, in seconds.
type step func(o *oracle.Oracle) *oracle.Violation

func secs(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

func claim(sent, answered float64, c oracle.Claim) step {
	c.Sent, c.Answered = secs(sent), secs(answered)
	return func(o *oracle.Oracle) *oracle.Violation { return o.Claimed(7, &c) }
}

// granted is a grant with a lease of 10 s. Each fencing token has a different attempt ID.
func granted(sent, answered float64, fence int64) step {
	return claim(sent, answered, oracle.Claim{Answer: oracle.Granted, Word: "GRANTED", Fence: fence, Attempt: [16]byte{byte(fence)}, Lease: 10 * time.Second})
}

// grantedTo is like granted, for a given attempt ID.
func grantedTo(attempt byte, sent, answered float64, fence int64) step {
	return claim(sent, answered, oracle.Claim{Answer: oracle.Granted, Word: "GRANTED", Fence: fence, Attempt: [16]byte{attempt}, Lease: 10 * time.Second})
}

// replayed is a DUPLICATE response with the result of the given fencing token.
func replayed(sent, answered float64, fence int64) step {
	return claim(sent, answered, oracle.Claim{Answer: oracle.Duplicate, Word: "DUPLICATE", Result: result(7, fence)})
}

func answered(a oracle.Answer, sent, at float64) step {
	word := map[oracle.Answer]string{oracle.InProgress: "IN_PROGRESS", oracle.InDoubt: "IN_DOUBT", oracle.Unexpected: "MISMATCH"}[a]
	return claim(sent, at, oracle.Claim{Answer: a, Word: word})
}

func claimSent(o *oracle.Oracle) *oracle.Violation      { o.Asking(7); return nil }
func completionSent(o *oracle.Oracle) *oracle.Violation { o.Completing(7); return nil }

func completionReturned(sent, at float64, fence int64, acknowledged bool) step {
	return func(o *oracle.Oracle) *oracle.Violation {
		return o.Completed(7, &oracle.Completion{Sent: secs(sent), Answered: secs(at), Fence: fence, Acknowledged: acknowledged})
	}
}

func history(steps ...step) []step { return steps }

// afterCompletion is a history in which token 10 is granted and completes at 3 s, and then more.
func afterCompletion(more ...step) []step {
	return append(history(claimSent, granted(1, 2, 10), completionSent, completionReturned(2, 3, 10, true)), more...)
}

// A row without a rule is a legal history. In the others, the last step breaks the rule,
// and the violation's text contains wantText. For example, granted(1, 2, 10) is a claim that
// was sent at 1 s and granted at 2 s with fence 10, so its lease lasts until at least 11 s.
func TestOracleFlagsExactlyTheIllegalHistories(t *testing.T) {
	t.Parallel()
	failed := func(sent, at float64) step { return answered(oracle.Failed, sent, at) }
	for name, tt := range map[string]struct {
		steps    []step
		rule     string
		wantText string
	}{
		"one grant":                         {steps: history(claimSent, granted(1, 2, 10))},
		"fence 0":                           {history(claimSent, granted(1, 2, 0)), oracle.RuleFence, "fence 0"},
		"own grant again":                   {steps: history(claimSent, granted(1, 2, 10), claimSent, granted(3, 4, 10))},
		"own grant with another fence":      {history(claimSent, granted(1, 2, 10), claimSent, grantedTo(10, 3, 4, 11)), oracle.RuleFence, "one attempt"},
		"two grants within a lease":         {history(claimSent, granted(1, 2, 10), claimSent, granted(9, 10.9, 11)), oracle.RuleOneWinner, "100ms before"},
		"two grants to concurrent claims":   {history(claimSent, claimSent, granted(1, 2, 10), granted(1, 2, 11)), oracle.RuleOneWinner, ""},
		"takeover":                          {steps: history(claimSent, granted(1, 2, 10), claimSent, granted(9, 11, 11))},
		"takeover whose answer came first":  {steps: history(claimSent, claimSent, granted(12, 13, 11), granted(1, 14, 10))},
		"no takeover, answers out of order": {history(claimSent, claimSent, granted(8, 9, 11), granted(1, 14, 10)), oracle.RuleOneWinner, "2s before"},
		"two attempts, one fence":           {history(claimSent, granted(1, 2, 10), claimSent, grantedTo(9, 20, 21, 10)), oracle.RuleFence, "two attempts"},
		"a smaller fence":                   {history(claimSent, granted(1, 2, 10), claimSent, granted(20, 21, 9)), oracle.RuleFence, "fence 9 was granted after 10"},
		"a smaller fence, answered late":    {steps: history(claimSent, granted(1, 2, 10), claimSent, claimSent, granted(13, 14, 12), granted(3, 24, 11), claimSent)},
		"a smaller fence, sent late": {
			history(claimSent, granted(1, 2, 10), claimSent, granted(13, 14, 12), claimSent, granted(15, 24, 11)), oracle.RuleFence, "fence 11",
		},
		"grant after completion":                  {afterCompletion(claimSent, granted(4, 5, 11)), oracle.RuleCompleted, "1s after its completion"},
		"grant after completion and lease expiry": {afterCompletion(claimSent, granted(40, 50, 11)), oracle.RuleCompleted, ""},
		"in progress, overlapping":                {steps: afterCompletion(answered(oracle.InProgress, 2.5, 5))},
		"in progress after completion":            {afterCompletion(answered(oracle.InProgress, 4, 5)), oracle.RuleCompleted, "IN_PROGRESS 1s after"},
		"in doubt after completion":               {afterCompletion(answered(oracle.InDoubt, 40, 50)), oracle.RuleCompleted, "IN_DOUBT"},
		"replay":                                  {steps: afterCompletion(replayed(4, 5, 10))},
		"replay of other bytes":                   {afterCompletion(replayed(4, 5, 11)), oracle.RuleReplay, "fence 10"},
		"replay of an empty result":               {afterCompletion(claim(4, 5, oracle.Claim{Answer: oracle.Duplicate})), oracle.RuleReplay, "0 bytes"},
		"replay with the result omitted":          {steps: afterCompletion(claim(4, 5, oracle.Claim{Answer: oracle.Duplicate, Omitted: true}))},
		"replay before it is acknowledged":        {steps: history(claimSent, granted(1, 2, 10), completionSent, claimSent, replayed(1, 3, 10))},
		"duplicate of an event never granted":     {history(claimSent, replayed(1, 2, 10)), oracle.RuleUnfounded, ""},
		"duplicate of an event still in progress": {history(claimSent, granted(1, 2, 10), claimSent, replayed(3, 4, 10)), oracle.RuleUnfounded, ""},
		"a failed claim completes nothing":        {history(claimSent, failed(1, 2), claimSent, replayed(3, 4, 10)), oracle.RuleUnfounded, ""},
		"duplicate after a lost completion":       {steps: history(claimSent, granted(1, 2, 10), completionSent, completionReturned(2, 5, 10, false), claimSent, replayed(6, 7, 10))},
		"grant after a duplicate was seen": {
			history(claimSent, granted(1, 2, 10), completionSent, completionReturned(2, 5, 10, false), claimSent, replayed(6, 7, 10), claimSent, granted(20, 21, 11)),
			oracle.RuleCompleted, "",
		},
		"grant after a lost completion":              {steps: history(claimSent, granted(1, 2, 10), completionSent, completionReturned(2, 5, 10, false), claimSent, granted(12, 13, 11))},
		"late completion without a takeover":         {steps: history(claimSent, granted(1, 2, 10), completionSent, completionReturned(30, 31, 10, true), claimSent, replayed(32, 33, 10))},
		"superseded attempt's completion is refused": {steps: history(claimSent, granted(1, 2, 10), claimSent, granted(12, 13, 11), completionSent, completionReturned(14, 15, 10, false))},
		"superseded attempt's completion is accepted": {
			history(claimSent, granted(1, 2, 10), claimSent, granted(12, 13, 11), completionSent, completionReturned(14, 15, 10, true)), oracle.RuleOneWinner, "before it was sent",
		},
		"two completions": {
			history(claimSent, granted(1, 2, 10), completionSent, claimSent, granted(12, 13, 11), completionSent, completionReturned(2, 14, 10, true), completionReturned(13, 15, 11, true)),
			oracle.RuleOneWinner, "both acknowledged",
		},
		"one completion twice":                    {steps: afterCompletion(completionReturned(4, 5, 10, true))},
		"replay of a superseded attempt's result": {history(claimSent, granted(1, 2, 10), claimSent, granted(12, 13, 11), completionSent, completionReturned(14, 15, 11, true), claimSent, replayed(16, 17, 10)), oracle.RuleReplay, ""},
		"mismatch":                              {history(claimSent, answered(oracle.Unexpected, 1, 2)), oracle.RuleUnexpected, "MISMATCH"},
		"in doubt after the lease expired":      {steps: history(claimSent, granted(1, 2, 10), claimSent, answered(oracle.InDoubt, 9, 11))},
		"in doubt before the lease expired":     {history(claimSent, granted(1, 2, 10), claimSent, answered(oracle.InDoubt, 9, 10.9)), oracle.RuleUnexpected, "IN_DOUBT"},
		"in doubt with an unknown grant":        {steps: history(claimSent, failed(1, 2), claimSent, answered(oracle.InDoubt, 33, 34))},
		"in doubt with another claim in flight": {steps: history(claimSent, claimSent, answered(oracle.InDoubt, 33, 34))},
		"in doubt on the first claim":           {history(claimSent, answered(oracle.InDoubt, 1, 2)), oracle.RuleUnexpected, ""},
		"after an unprotected run": {
			steps: history(claimSent, answered(oracle.Unprotected, 1, 2), claimSent, replayed(3, 4, 99), claimSent, granted(5, 6, 10)),
		},
		"two grants after a failed claim": {history(claimSent, failed(0, 1), claimSent, granted(1, 2, 10), claimSent, granted(3, 4, 11)), oracle.RuleOneWinner, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := oracle.New(result)
			var last *oracle.Violation
			for i, do := range tt.steps {
				if last != nil {
					t.Fatalf("step %d broke a rule before the last: %+v", i, last)
				}
				last = do(o)
			}
			switch {
			case tt.rule == "" && last != nil:
				t.Errorf("violation %+v in a legal history", last)
			case tt.rule != "" && (last == nil || last.Rule != tt.rule || last.Event != 7 || !strings.Contains(last.What, tt.wantText)):
				t.Errorf("violation = %+v, want rule %q with text %q", last, tt.rule, tt.wantText)
			}
		})
	}
}

// Settle finalizes events. It does not report an event that may have had a grant which
// the oracle did not see.
func TestSettleReportsEventsThatWereNeverGranted(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		steps []step
		want  int
	}{
		"never claimed":           {},
		"every claim was refused": {history(claimSent, answered(oracle.InProgress, 1, 2), claimSent, answered(oracle.InProgress, 3, 4)), 1},
		"one claim was granted":   {history(claimSent, answered(oracle.InProgress, 1, 2), claimSent, granted(1, 2, 10)), 0},
		"one claim failed":        {history(claimSent, answered(oracle.Failed, 1, 2), claimSent, answered(oracle.InProgress, 3, 4)), 0},
		"unprotected":             {history(claimSent, answered(oracle.Unprotected, 1, 2)), 0},
		"one claim is in flight":  {history(claimSent, answered(oracle.InProgress, 1, 2), claimSent), 0},
	} {
		o := oracle.New(result)
		for _, do := range tt.steps {
			do(o)
		}
		got := 0
		o.Settle(oracle.All, func(n uint64) {
			if n != 7 {
				t.Errorf("%s: reported event %d, want 7", name, n)
			}
			got++
		})
		if got != tt.want || o.Known() != 0 {
			t.Errorf("%s: %d events reported, want %d; %d events known, want 0", name, got, tt.want, o.Known())
		}
	}
}

// Settle discards events in chunks of 1024, and ignores later calls about them. It keeps
// a chunk that has a call in flight. A second grant shows whether an event is still
// tracked: only then is it a violation.
func TestSettleDiscardsOnlyWholeIdleChunks(t *testing.T) {
	t.Parallel()
	o := oracle.New(result)
	none := func(n uint64) { t.Errorf("event %d was reported as never granted", n) }
	grant := func(n uint64, fence int64) *oracle.Violation {
		o.Asking(n)
		return o.Claimed(n, &oracle.Claim{Sent: 1, Answered: 2, Answer: oracle.Granted, Fence: fence, Lease: time.Hour, Attempt: [16]byte{byte(fence)}})
	}
	for n := range uint64(5000) {
		if v := grant(n, 1); v != nil {
			t.Fatal(v)
		}
	}
	o.Asking(10)
	if o.Settle(3000, none); o.Known() != 4*1024 {
		t.Errorf("%d events known, want 4 chunks: the one with a claim in flight, and those from 2048 on", o.Known())
	}
	if v := grant(10, 2); v == nil {
		t.Error("event 10 was discarded while its claim was in flight")
	}
	o.Claimed(10, &oracle.Claim{Answer: oracle.Failed})
	if o.Settle(3000, none); o.Known() != 3*1024 {
		t.Errorf("%d events known after the claim ended, want 3 chunks", o.Known())
	}
	if v := grant(10, 3); v != nil || o.Known() != 3*1024 {
		t.Errorf("grant of a discarded event: violation %v, %d events known; want none and 3 chunks", v, o.Known())
	}
	if v := grant(2999, 2); v == nil {
		t.Error("event 2999 was discarded although its chunk is only partly settled")
	}
	o.Completing(10)
	if v := o.Completed(10, &oracle.Completion{Acknowledged: true}); v != nil {
		t.Errorf("completion of a discarded event: violation %v, want none", v)
	}
}

// This test relies on the race detector.
func TestOracleIsSafeForConcurrentUse(t *testing.T) {
	t.Parallel()
	o := oracle.New(result)
	var wg sync.WaitGroup
	for g := range 8 {
		wg.Go(func() {
			for i := range uint64(3000) {
				n := i + uint64(g)%2
				o.Asking(n)
				if v := o.Claimed(n, &oracle.Claim{Sent: 1, Answered: 2, Answer: oracle.InProgress}); v != nil {
					t.Error(v)
				}
				if g == 0 && i%100 == 0 {
					o.Completing(n)
					o.Settle(i/2, func(uint64) {})
					o.Known()
				}
			}
		})
	}
	wg.Wait()
}
