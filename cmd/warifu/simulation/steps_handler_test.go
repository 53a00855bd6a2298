package simulation

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
)

// This file is the application's code for an event with steps: its handler and its lookups.

// stepHandler is one run of that handler.
type stepHandler struct {
	*process
	run *run
	// wait returns false if the work is interrupted.
	wait func(time.Duration) bool
}

// runSteps runs the steps in order. If the event is concurrent, the first two run together.
func (h stepHandler) runSteps(ctx context.Context) error {
	steps := h.run.history.steps
	if h.run.history.concurrent {
		var first error
		var running sync.WaitGroup
		running.Go(func() { first = h.runStep(ctx, steps[0]) })
		second := h.runStep(ctx, steps[1])
		running.Wait()
		if err := cmp.Or(first, second); err != nil { // this may hide an unknown outcome, which the SDK must notice
			return err
		}
		steps = steps[2:]
	}
	for _, s := range steps {
		if err := h.runStep(ctx, s); err != nil {
			return err
		}
	}
	return nil
}

func (h stepHandler) runStep(ctx context.Context, s *step) error {
	var opts []warifu.StepOption
	if s.held {
		opts = append(opts, warifu.Hold())
	}
	value, err := warifu.Step(ctx, s.name, func(context.Context) (string, error) { return h.call(s) }, opts...)
	if !h.exited() {
		h.sim.ledger.stepReturned(h.run, s, value, err)
	}
	return err
}

// call is a step's function. Its effect comes halfway through the work, and its value is unique.
func (h stepHandler) call(s *step) (string, error) {
	if h.exited() {
		return "", warifu.Retryable(context.Canceled)
	}
	l := h.sim.ledger
	c, earlier := l.beginStep(h.run, s)
	result, known := interrupted, true
	defer func() {
		l.endStep(c, result, known)
		h.trapOutcome(stepEnded)
	}()
	var how failure
	if earlier < s.failures {
		how = s.failure
	}
	if !h.wait(s.work/2) || how == hangs && !h.wait(hangTime) {
		return "", warifu.Retryable(context.Canceled)
	}
	switch how {
	case failsBeforeEffect:
		result = failed
		return "", warifu.Retryable(errHandler)
	case timesOut:
		result, known = failed, false
		return "", errHandler
	default:
	}
	l.stepEffect(c)
	if known = false; !h.wait(s.work / 2) {
		return "", context.Canceled
	}
	switch result = failed; how {
	case panicsAfterEffect:
		panic(errHandler)
	case failsAfterEffect:
		return "", errHandler
	default:
	}
	result, known = succeeded, true
	return c.value, nil
}

// stepOutcome is that of a run whose steps have returned err.
func stepOutcome(err error) outcome {
	switch {
	case err == nil:
		return succeeded
	case errors.Is(err, errHandler):
		return failed
	}
	return interrupted
}

// stepLookups returns a lookup for each step, if the service has them.
func (p *process) stepLookups() (opts []warifu.ClaimOption) {
	for _, name := range stepNames {
		switch {
		case !p.service.looksUpSteps:
		case p.service.entry == viaQueue:
			opts = append(opts, consumer.WithStepRecovery(name, recoveryDelay, func(ctx context.Context, m *consumer.Message, d warifu.Doubt) (string, bool, error) {
				return p.lookUpStep(ctx, strings.TrimSpace(string(m.Body)), d.Step)
			}))
		default:
			opts = append(opts, warifu.WithStepRecovery(name, recoveryDelay, func(ctx context.Context, d warifu.Doubt) (string, bool, error) {
				return p.lookUpStep(ctx, p.sim.ledger.withSteps(recordKey{p.service.name, d.EventID}).name, d.Step)
			}))
		}
	}
	return opts
}

// lookUpStep fails and is slow as often as lookUp.
func (p *process) lookUpStep(ctx context.Context, eventName, name string) (string, bool, error) {
	e := p.sim.ledger.event(eventName)
	value, result := p.sim.ledger.searchStep(e, name, e.chance(0.25))
	if !sleep(ctx, pick(e.random, time.Millisecond, time.Second, 100*time.Second)) || !p.awake() || result == lookupFailed {
		return "", false, warifu.Retryable(errLookup)
	}
	return value, result == effectFound, nil
}
