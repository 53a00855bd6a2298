package warifu

import (
	"context"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/progress"
)

// Doubt identifies an event whose latest attempt may or may not have had its effect.
type Doubt struct {
	Consumer string
	EventID  string
	// Attempt is the number of that attempt, starting at 1.
	Attempt uint32
	// Step and StepKey are set for a lookup of [WithStepRecovery]. StepKey is what [StepKey] gave the step.
	Step, StepKey string

	fence int64
	age   time.Duration // since its lease expired
}

// WithRecovery lets [Client.Do] and [Client.Claim] resolve an event in doubt. lookup reports whether
// any attempt had the effect:
//
//   - Found: done is stored, and the decision is Duplicate. Set done.Outcome for a rejection.
//   - Not found: the event is granted, unless it has reached the consumer's attempt cap.
//   - Any error: nothing changes, and the call returns [ErrInDoubt]. The next delivery looks again.
//
// lookup holds no lease and may run on several workers at once, so it must only read.
//
// The decision is InProgress until delay has passed since the lease expired. An effect that becomes
// visible later can repeat, so allow for a request in flight, a paused worker and a lookup that lags.
//
// The consumer's policy must be HOLD, or the call returns [ErrInvalid]. [Client.Record] ignores
// this option.
//
// lookup never completes an event that has steps, which stays in doubt if the effect is found. While
// a step is open, only [WithStepRecovery] applies.
//
// For [DoJSON], return a JSON body with the content type "application/json".
func WithRecovery(delay time.Duration, lookup func(ctx context.Context, d Doubt) (done Completion, found bool, err error)) ClaimOption {
	return &recovery{delay, lookup}
}

type recovery struct {
	delay  time.Duration
	lookup func(context.Context, Doubt) (Completion, bool, error)
}

func (r *recovery) applyClaim(s *claimSettings) { s.recovery = r }

func (c *Client) claimOrRecover(ctx context.Context, e *Event, s claimSettings, result *Claim) *Error {
	if err := checkStepRecoveries(s.stepRecoveries); err != nil {
		return err
	}
	if s.recovery != nil {
		if err := c.checkRecovery(ctx, e.Consumer, s.recovery); err != nil {
			return err
		}
	}
	switch err := c.claim(ctx, e, s, nil, result); {
	case err != nil || result.doubt == nil:
		return err
	case len(result.stepsWith(progress.Started)) > 0:
		return c.recoverSteps(ctx, e, s, result)
	case s.recovery != nil:
		return c.recoverEvent(ctx, e, s, result)
	}
	return nil
}

// takeDoubt empties result and returns what it was. If the delay has not passed, result says to wait.
func takeDoubt(result *Claim, delay time.Duration) (inDoubt Claim, due bool) {
	inDoubt, *result = *result, Claim{}
	if left := delay - inDoubt.doubt.age; left > 0 {
		*result = Claim{Decision: InProgress, RetryAfter: left}
		return inDoubt, false
	}
	return inDoubt, true
}

// lookupError keeps only the text. A wrapped Retryable would tell the caller that there was no effect.
func (c *Claim) lookupError(err error) *Error {
	failed := c.decisionError()
	failed.Message = joinMessages(failed.Message, "the lookup failed: "+err.Error())
	return failed
}

// recoverEvent looks up the effect of the event in doubt that result describes, and claims it with the answer.
func (c *Client) recoverEvent(ctx context.Context, e *Event, s claimSettings, result *Claim) *Error {
	inDoubt, due := takeDoubt(result, s.recovery.delay)
	if !due {
		return nil
	}
	done, found, err := s.recovery.lookup(ctx, *inDoubt.doubt)
	if found && err == nil {
		err = checkOutcome(opClaim, &done).orNil()
	}
	if err != nil {
		return inDoubt.lookupError(err)
	}
	if found && len(inDoubt.stepsWith(progress.Finished)) > 0 {
		refusal := inDoubt.decisionError()
		refusal.Message = "the lookup has found the effect, but it cannot complete an event that has steps"
		return refusal
	}
	s.recoverFence, s.alreadyRan = inDoubt.doubt.fence, true
	if found {
		return c.recordFound(ctx, e, s, &done, result)
	}
	return c.claim(ctx, e, s, nil, result)
}

// checkRecovery rejects REGRANT, which would rerun a crashed attempt without any lookup.
func (c *Client) checkRecovery(ctx context.Context, consumer string, r *recovery) *Error {
	if r.lookup == nil || r.delay < 0 {
		return invalidRecovery("a lookup function and a delay of at least 0")
	}
	if err := checkText(opClaim, "consumer", consumer); err != nil {
		return err
	}
	if policy, err := c.policies.get(ctx, consumer); err != nil || policy.Hold {
		return err
	}
	return invalidRecovery("used with a consumer whose lease policy is HOLD")
}

func invalidRecovery(limit string) *Error {
	err := notAppliedError(opClaim, ErrInvalid)
	err.Field, err.Limit = "recovery", limit
	return err
}

// recordFound stores an earlier attempt's result, and reports it as a duplicate.
func (c *Client) recordFound(ctx context.Context, e *Event, s claimSettings, done *Completion, result *Claim) *Error {
	prepared, _ := c.prepareCompletion(ctx, &Grant{Consumer: e.Consumer}, done) // it logs an invalid result
	record := prepared.message(prepared.omittedSHA256 != nil)
	err := c.claim(ctx, e, s, record, result)
	if tooLarge(err, done) {
		record = prepared.message(true)
		err = c.claim(ctx, e, s, record, result)
	}
	if err == nil && result.Decision == Granted {
		*result = Claim{Decision: Duplicate, Accepted: result.Accepted, OwnAttempt: true, Stored: storedOf(record), ExpiresAt: result.ExpiresAt}
	}
	return err
}
