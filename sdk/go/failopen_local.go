package warifu

import (
	"time"

	"github.com/warifu/warifu/sdk/go/internal/memory"
	"github.com/warifu/warifu/sdk/go/internal/runs"
)

// policyRetryAfter is when to retry a claim whose decision needs the consumer's policy.
const policyRetryAfter = time.Second

// journaled decides a claim for an event with an unreconciled run, which the server
// would grant again. The failure policy does not matter: it may have changed since
// the run, or not be known yet.
func (c *Client) journaled(e *Event, attempt string, policy *Policy, answer *Claim) bool {
	if !c.unprotected.waiting(keyOf(e.Consumer, e.ID)) {
		return false
	}
	local, ok := c.recall(e, attempt, policy)
	if ok {
		*answer = local
	}
	return ok
}

// replayRun decides a claim from a finished run of its event.
func replayRun(run *runs.Entry, e *Event, attempt string, policy *Policy) Claim {
	ran, given := digestsOfRun(run), memoryDigests(e.Digests)
	switch {
	case memory.Agree(ran, given, policy.AcceptNoCommonScheme):
		stored := storedOf(completionOf(run.Completion))
		return Claim{Decision: Duplicate, Accepted: true, Local: true, Stored: stored.clone(), OwnAttempt: run.AttemptID == attempt}
	case policy.Version == "" && memory.Agree(ran, given, true):
		// Mismatch would dead-letter an event that the policy may accept.
		return Claim{Decision: InProgress, Local: true, RetryAfter: policyRetryAfter}
	}
	return Claim{Decision: Mismatch, Local: true}
}

func digestsOfRun(run *runs.Entry) []memory.Digest {
	digests := make([]memory.Digest, len(run.Digests))
	for i := range run.Digests {
		digests[i] = memory.Digest(run.Digests[i])
	}
	return digests
}
