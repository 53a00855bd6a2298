package oracle

import (
	"bytes"
	"fmt"
	"time"
)

// The rules. JSON reports store these strings, so they must not change.
const (
	RuleOneWinner  = "one winner for each event"
	RuleFence      = "fences only grow"
	RuleCompleted  = "no grant after a completion"
	RuleReplay     = "replays are what was stored"
	RuleUnfounded  = "no answer without a cause"
	RuleUnexpected = "no unexpected decision"
	// RuleAnswer requires a response to name the requested event. The caller checks it, because the
	// oracle does not see event IDs.
	RuleAnswer = "answers are about what was asked"
)

func (e *event) judge(n uint64, c *Claim, result func(uint64, int64) []byte) (rule, what string) {
	switch c.Answer {
	case Granted:
		return e.judgeGrant(c)
	case Duplicate:
		return e.judgeDuplicate(n, c, result)
	case InProgress, InDoubt:
		if e.completed != 0 && c.Sent > e.completed {
			return RuleCompleted, fmt.Sprintf("%s %v after its completion was confirmed", c.Word, c.Sent-e.completed)
		}
		if c.Answer == InDoubt && !e.mayBeInDoubt(c) {
			return RuleUnexpected, c.Word + ", but no lease can have expired"
		}
	case Unexpected:
		return RuleUnexpected, c.Word
	case Failed, Unprotected:
	}
	return "", ""
}

func (e *event) judgeDuplicate(n uint64, c *Claim, result func(uint64, int64) []byte) (rule, what string) {
	switch {
	case e.alone: // the result may come from an unprotected run, so it cannot be checked
		return "", ""
	case !e.completing:
		return RuleUnfounded, "DUPLICATE, but no completion was sent"
	case c.Omitted:
		return "", ""
	case !bytes.Equal(c.Result, result(n, e.fence)):
		// Only the latest grant can complete, and the oracle sees each grant before its completion
		// is sent.
		return RuleReplay, fmt.Sprintf("a replay of %d bytes differs from what the attempt with fence %d stored", len(c.Result), e.fence)
	}
	return "", ""
}

// mayBeInDoubt reports whether a lease may have expired. It may belong to the latest known grant,
// to a failed claim or to a claim still in flight.
func (e *event) mayBeInDoubt(c *Claim) bool {
	return e.unsure || e.asking > 1 || e.fence != 0 && c.Answered >= e.leaseEnd
}

func (e *event) judgeGrant(c *Claim) (rule, what string) {
	switch {
	case e.completed != 0 && c.Sent > e.completed:
		return RuleCompleted, fmt.Sprintf("GRANTED with fence %d %v after its completion was confirmed", c.Fence, c.Sent-e.completed)
	case c.Fence <= 0:
		return RuleFence, fmt.Sprintf("GRANTED with fence %d", c.Fence)
	case e.fence == 0:
		return "", ""
	case c.Attempt == e.attempt && c.Fence == e.fence:
		return "", "" // a retry received the same grant
	case c.Attempt == e.attempt:
		return RuleFence, fmt.Sprintf("one attempt was granted fence %d and then %d", e.fence, c.Fence)
	case c.Fence == e.fence:
		return RuleFence, fmt.Sprintf("two attempts were granted fence %d", c.Fence)
	case c.Fence < e.fence && c.Sent > e.granted:
		return RuleFence, fmt.Sprintf("fence %d was granted after %d", c.Fence, e.fence)
	}
	// Fencing tokens give the order of the two grants, even if the responses were reordered. The
	// second grant must not arrive before the first lease can have expired.
	second, lapses := c.Answered, e.leaseEnd
	if c.Fence < e.fence {
		second, lapses = e.granted, c.Sent+c.Lease
	}
	if second < lapses {
		return RuleOneWinner, fmt.Sprintf("fences %d and %d were granted, the second %v before the first lease could expire",
			min(c.Fence, e.fence), max(c.Fence, e.fence), lapses-second)
	}
	return "", ""
}

func (e *event) judgeCompletion(c *Completion) (rule, what string) {
	switch {
	case e.done != 0 && e.done != c.Fence:
		return RuleOneWinner, fmt.Sprintf("completions with fences %d and %d were both acknowledged", e.done, c.Fence)
	case c.Fence < e.fence && c.Sent > e.granted:
		return RuleOneWinner, fmt.Sprintf("a completion with fence %d was acknowledged, but fence %d had been granted before it was sent", c.Fence, e.fence)
	}
	return "", ""
}

func (e *event) note(c *Claim) {
	e.asking--
	switch c.Answer {
	case Failed:
		e.unsure = true
	case Granted:
		if c.Fence > e.fence {
			// The lease started after the claim was sent, so Sent+Lease is its earliest expiry.
			e.fence, e.attempt, e.granted, e.leaseEnd = c.Fence, c.Attempt, c.Answered, c.Sent+c.Lease
		}
	case Unprotected:
		e.alone = true
	case Duplicate:
		if !e.alone {
			e.known(c.Answered)
		}
	case InProgress, InDoubt, Unexpected:
	}
}

// known keeps the earliest time at which the event was seen to be completed.
func (e *event) known(at time.Duration) {
	if e.completed == 0 || at < e.completed {
		e.completed = at
	}
}
