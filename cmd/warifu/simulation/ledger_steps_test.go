package simulation

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// This file is the part of the ledger that traces steps.

// stepHistory is what happened to the steps of one event.
type stepHistory struct {
	recordKey   claim.Key
	calls       []*stepCall
	returns     []stepReturn
	stepStates  []stepState
	stepLookups []lookup
}

// stepCall is one call of a step's function.
type stepCall struct {
	span
	*step
	run     *run
	value   string
	effect  bool
	outcome outcome
	known   bool      // the function's return tells the SDK whether it had its effect
	visible time.Time // when lookups start to find the effect, in true time
}

// stepReturn is a value that warifu.Step has returned without an error.
type stepReturn struct {
	at          time.Duration
	run         *run
	name, value string
}

// stepState is a state of a step on the record, and when the store first showed it.
type stepState struct {
	at     time.Duration
	fence  int64
	name   string
	status claim.StepStatus
	source claim.StepSource
	number uint32
	value  string // empty unless the store has loaded the results
}

func (s stepState) String() string {
	status := map[claim.StepStatus]string{claim.StepStarted: "started", claim.StepFinished: "finished", claim.StepNoEffect: "without effect"}
	source := map[claim.StepSource]string{claim.ByWorker: "worker", claim.ByLookup: "lookup", claim.ByOperator: "operator"}
	return fmt.Sprintf("token %d has %s %s by its %s, start %d, result %q", s.fence, s.name, status[s.status], source[s.source], s.number, s.value)
}

// storedSteps needs mu.
func (l *ledger) storedSteps(h *history, rec *claim.Record) {
	h.recordKey = rec.Key
	if rec.State == claim.Completed { // it has dropped its results
		return
	}
	for _, s := range rec.StepsWithResults() {
		next := stepState{fence: int64(rec.Fence), name: s.Name, status: s.Status, source: s.Source, number: s.Number}
		_ = json.Unmarshal(s.Result, &next.value) // a save returns no results
		if slices.ContainsFunc(h.stepStates, func(old stepState) bool { old.at = 0; return old == next }) {
			continue
		}
		next.at = l.now()
		h.stepStates = append(h.stepStates, next)
		l.addLine(line{event: h.event, text: "the record with " + next.String()})
	}
}

// beginStep returns the new call, and the number of earlier ones.
func (l *ledger) beginStep(r *run, s *step) (c *stepCall, earlier int) {
	l.record(r.history.event, fmt.Sprintf("%s calls %s", r.process.id, s.name), func(h *history) {
		earlier = len(h.callsWhere(func(c *stepCall) bool { return c.step == s }))
		c = &stepCall{span: span{l.now(), never}, step: s, run: r, value: fmt.Sprintf("%s/%s/%d", h.name, s.name, earlier)}
		h.calls = append(h.calls, c)
	})
	return c, earlier
}

// stepEffect also gives the run the event's effect, once every step has had its own.
func (l *ledger) stepEffect(c *stepCall) {
	l.record(c.run.history.event, "EFFECT "+c.value, func(h *history) {
		c.effect, c.visible = true, l.trueTime().Add(lookupLag)
		if h.stepWithoutEffect() == nil {
			c.run.effect, c.run.visible = true, c.visible
		}
	})
}

func (l *ledger) endStep(c *stepCall, o outcome, known bool) {
	l.record(c.run.history.event, fmt.Sprintf("%s %s; its outcome is known: %t", c.value, o, known), func(*history) {
		c.to, c.outcome, c.known = l.now(), o, known
	})
}

func (l *ledger) stepReturned(r *run, s *step, value string, err error) {
	l.record(r.history.event, fmt.Sprintf("%s on %s returns %q, error %.200v", s.name, r.process.id, value, err), func(h *history) {
		if err == nil {
			h.returns = append(h.returns, stepReturn{l.now(), r, s.name, value})
		}
	})
}

// searchStep returns the value of an effect of the step that has become visible.
func (l *ledger) searchStep(e *event, name string, fails bool) (value string, result lookupResult) {
	l.locked(func() {
		h := l.byName[e.name]
		switch found := h.callsWhere(func(c *stepCall) bool { return c.name == name && c.effect && !l.trueTime().Before(c.visible) }); {
		case fails:
			result = lookupFailed
		case len(found) == 0:
			result = effectMissing
		default:
			value, result = found[0].value, effectFound
		}
		h.stepLookups = append(h.stepLookups, lookup{l.now(), result})
		l.addLine(line{event: e, text: fmt.Sprintf("a lookup of %s %s", name, result)})
	})
	return value, result
}

func (h *history) callsWhere(match func(*stepCall) bool) []*stepCall {
	return slices.DeleteFunc(slices.Clone(h.calls), func(c *stepCall) bool { return !match(c) })
}

func (h *history) stepWithoutEffect() *step {
	for _, s := range h.steps {
		if !slices.ContainsFunc(h.calls, func(c *stepCall) bool { return c.step == s && c.effect }) {
			return s
		}
	}
	return nil
}

// stepState returns the first state of a step that matches, or nil.
func (h *history) stepState(name string, status claim.StepStatus, match func(*stepState) bool) *stepState {
	for i := range h.stepStates {
		if s := &h.stepStates[i]; s.name == name && s.status == status && match(s) {
			return s
		}
	}
	return nil
}

func (r *run) protected() bool { return !r.unprotected && !r.observed }

// leftStepOpen reports whether a held step of the run has ended with an unknown outcome.
func (r *run) leftStepOpen() bool {
	return r.protected() && slices.ContainsFunc(r.history.calls, func(c *stepCall) bool { return c.run == r && c.held && c.to != never && !c.known })
}
