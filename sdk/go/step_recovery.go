package warifu

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/progress"
)

// WithStepRecovery lets [Client.Do] resolve an event that is in doubt because the held step with this name is open.
// It works under REGRANT and HOLD. lookup reports whether the step had its effect, which Doubt.StepKey can identify:
//
//   - Found: result is saved as the step's, and the handler continues after it.
//   - Not found: the handler runs the step again.
//   - Any error: nothing changes, and the call returns [ErrInDoubt]. The next delivery looks again.
//
// The event stays in doubt unless every open step has a lookup. lookup and delay follow the rules of [WithRecovery].
func WithStepRecovery[T any](name string, delay time.Duration, lookup func(ctx context.Context, d Doubt) (result T, found bool, err error)) ClaimOption {
	r := &stepRecovery{name: name, delay: delay}
	if lookup != nil {
		r.lookup = func(ctx context.Context, d Doubt) (progress.Step, error) {
			result, found, err := lookup(ctx, d)
			if err != nil || !found {
				return progress.Step{Name: name, Status: progress.NoEffect}, err
			}
			return finishedStep(name, result)
		}
	}
	return r
}

type stepRecovery struct {
	name   string
	delay  time.Duration
	lookup func(context.Context, Doubt) (progress.Step, error)
}

func (r *stepRecovery) applyClaim(s *claimSettings) { s.stepRecoveries = append(s.stepRecoveries, r) }

func checkStepRecoveries(all []*stepRecovery) *Error {
	for i, r := range all {
		if r.lookup == nil || r.delay < 0 || r.name == "" {
			return invalidRecovery("a step's name, a lookup function and a delay of at least 0")
		}
		if slices.ContainsFunc(all[:i], func(other *stepRecovery) bool { return other.name == r.name }) {
			return invalidRecovery(fmt.Sprintf("given once for step %q", r.name))
		}
	}
	return nil
}

// recoverSteps looks up the open steps of the event in doubt that result describes, and claims it with the answers.
func (c *Client) recoverSteps(ctx context.Context, e *Event, s claimSettings, result *Claim) *Error {
	var needed []*stepRecovery
	var delay time.Duration
	for _, name := range result.stepsWith(progress.Started) {
		at := slices.IndexFunc(s.stepRecoveries, func(r *stepRecovery) bool { return r.name == name })
		if at < 0 {
			return nil
		}
		needed, delay = append(needed, s.stepRecoveries[at]), max(delay, s.stepRecoveries[at].delay)
	}
	inDoubt, due := takeDoubt(result, delay)
	if !due {
		return nil
	}
	for _, r := range needed {
		d := *inDoubt.doubt
		d.Step, d.StepKey = r.name, stepKey(inDoubt.keyConsumer(e), e.ID, r.name)
		report, err := r.lookup(ctx, d)
		if err != nil {
			return inDoubt.lookupError(err)
		}
		if sizeOfResults(s.recoveredSteps)+len(report.Result) > resultBytesMax {
			report = report.WithoutResult()
		}
		s.recoveredSteps = append(s.recoveredSteps, report)
	}
	s.recoverFence, s.alreadyRan = inDoubt.doubt.fence, true
	return c.claim(ctx, e, s, nil, result)
}

func (c *Claim) stepsWith(status progress.StepStatus) (names []string) {
	for i := range c.steps {
		if c.steps[i].Status == status {
			names = append(names, c.steps[i].Name)
		}
	}
	return names
}

// keyConsumer returns the consumer name that the keys of steps depend on.
func (c *Claim) keyConsumer(e *Event) string {
	if c.recordConsumer != "" {
		return c.recordConsumer
	}
	return e.Consumer
}
