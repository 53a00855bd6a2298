package simulation

import (
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/storage/claim"
)

// Each case starts from an event with one plain step. Two workers call it with success, at 100-110 s with token 1
// and at 200-210 s with token 2. The case applies its changes, and names the only rule that must then be violated.
func TestJudgeReportsOnlyStepViolationsThatNoFaultExcuses(t *testing.T) {
	const s = time.Second
	type change func(*ledger, *history)
	stored := func(states ...stepState) change {
		return func(_ *ledger, h *history) { h.stepStates = append(h.stepStates, states...) }
	}
	saved := func(value string) change {
		return stored(stepState{at: 110 * s, fence: 1, status: claim.StepFinished, value: value})
	}
	closedBy := func(source claim.StepSource) change {
		return stored(stepState{at: 190 * s, fence: 1, status: claim.StepNoEffect, source: source, number: 1})
	}
	starts := stored(stepState{at: 100 * s, fence: 1, status: claim.StepStarted, number: 1}, stepState{at: 200 * s, fence: 2, status: claim.StepStarted, number: 2})
	held := func(_ *ledger, h *history) { h.steps[0].held = true }
	oneCall := func(_ *ledger, h *history) { h.calls = h.calls[:1] }
	unknown := func(_ *ledger, h *history) { h.calls[0].known, h.calls[0].outcome = false, failed }
	harmlessRerun := func(_ *ledger, h *history) { h.calls[1].effect = false }
	crash := func(at time.Duration) change { return func(l *ledger, h *history) { l.exits[h.runs[0].process] = at } }
	longOutage := func(l *ledger, _ *history) {
		l.faults = append(l.faults, &faultSpan{span{90 * s, 195 * s}, []*host{{}}, outage, false})
	}
	sameWorker := func(_ *ledger, h *history) { h.runs[1].process = h.runs[0].process }
	returns := func(value string) change {
		return func(_ *ledger, h *history) { h.returns = []stepReturn{{at: 110 * s, run: h.runs[0], value: value}} }
	}
	asked := func(_ *ledger, h *history) { h.retryAsked = []int64{1} }
	missed := func(visibleAfterLease time.Duration) change {
		return func(l *ledger, h *history) {
			h.stepLookups, h.leaseEnds[1], h.calls[0].visible = []lookup{{190 * s, effectMissing}}, l.start, l.start.Add(visibleAfterLease)
		}
	}
	unprotected := func(_ *ledger, h *history) {
		h.runs[0].fence, h.runs[0].unprotected, h.runs[0].reconciled = 0, true, 250*s
	}
	newRecord := func(l *ledger, h *history) {
		h.runs[1].started, h.records = l.start.Add(48*time.Hour), []recordState{{at: 200 * s, fence: 2, first: true}}
	}
	firstCompletes := func(_ *ledger, h *history) { h.runs[0].outcome = succeeded }
	inDoubt := func(_ *ledger, h *history) {
		h.records, h.doubts = []recordState{{at: 100 * s, fence: 1, holder: h.runs[0].process}}, []doubt{{at: 300 * s, fence: 1}}
	}
	completedEarly := func(_ *ledger, h *history) {
		h.steps, h.records = append(h.steps, &step{name: "mail"}), []recordState{{fence: 1, state: claim.Completed}}
	}
	// Five runs fail over the retry period, each with an unknown outcome of the step.
	deadLettered := func(_ *ledger, h *history) {
		h.runs, h.calls, h.deadLetters = nil, nil, []deadLetter{{at: time.Hour, reason: consumer.ReasonHandlerFailed}}
		for i := range int64(maxAttempts) {
			at := time.Duration(i) * 15 * time.Minute
			h.runs = append(h.runs, &run{span: span{at, at}, history: h, process: &process{}, fence: i + 1, outcome: failed})
			h.calls = append(h.calls, &stepCall{span: span{at, at}, step: h.steps[0], run: h.runs[i]})
			h.stepStates = append(h.stepStates, stepState{at: at, fence: i + 1, status: claim.StepStarted})
		}
	}

	for name, c := range map[string]struct {
		want    rule // empty: allowed
		changes []change
	}{
		"repeat without a cause":                     {noRepeat, nil},
		"unknown outcome":                            {"", []change{unknown}},
		"crash before the save":                      {"", []change{crash(111 * s)}},
		"crash after time to save":                   {noRepeat, []change{crash(115 * s)}},
		"outage until the takeover":                  {"", []change{longOutage}},
		"the worker knew the result":                 {noRepeat, []change{longOutage, sameWorker}},
		"saved, and called again":                    {finishedStepRan, []change{saved(""), harmlessRerun}},
		"completed and expired":                      {"", []change{saved(""), newRecord, firstCompletes}},
		"expired while unfinished":                   {finishedStepRan, []change{saved(""), newRecord, harmlessRerun}},
		"returns the saved result":                   {"", []change{oneCall, saved("a"), returns("a")}},
		"returns before the save":                    {stepResult, []change{oneCall, returns("a")}},
		"returns another result than the saved one":  {stepResult, []change{oneCall, saved("b"), returns("a")}},
		"returns the result of no effect":            {stepResult, []change{oneCall, saved("b"), returns("b")}},
		"held without a start":                       {stepHeld, []change{held, oneCall}},
		"held and unprotected":                       {stepHeld, []change{held, oneCall, starts, unprotected, longOutage}},
		"held, repeated after a crash":               {noRepeat, []change{held, starts, crash(111 * s)}},
		"held, withdrawn by its worker":              {noRepeat, []change{held, starts, closedBy(claim.ByWorker)}},
		"held, retried by the operator":              {"", []change{held, starts, closedBy(claim.ByOperator), asked}},
		"held, retried unasked":                      {noRepeat, []change{held, starts, closedBy(claim.ByOperator)}},
		"held, visible after the recovery delay":     {"", []change{held, starts, closedBy(claim.ByLookup), missed(recoveryDelay + s)}},
		"held, visible within the recovery delay":    {noRepeat, []change{held, starts, closedBy(claim.ByLookup), missed(recoveryDelay)}},
		"completed without a step":                   {noLoss, []change{oneCall, completedEarly}},
		"dead letter after failed plain steps":       {"", []change{deadLettered}},
		"dead letter after open steps":               {unattended, []change{held, deadLettered}},
		"doubt about an unknown held step":           {"", []change{held, starts, oneCall, unknown, inDoubt}},
		"doubt about an unknown plain step, REGRANT": {unattended, []change{oneCall, unknown, inDoubt}},
		"doubt about a step that its worker knows":   {unattended, []change{held, starts, oneCall, inDoubt}},
		"doubt after a crash":                        {"", []change{held, starts, oneCall, inDoubt, crash(111 * s)}},
	} {
		t.Run(name, func(t *testing.T) {
			svc := &service{window: 24 * time.Hour, retryPeriod: time.Hour}
			l := newLedger(&plan{events: []*event{{service: svc, sentAt: []time.Duration{0}, steps: []*step{{}}}}}, time.Now)
			h := l.histories[0]
			h.leaseExpiries[1] = 130 * s
			for i, value := range []string{"a", "b"} {
				during := span{time.Duration(i+1) * 100 * s, time.Duration(i+1)*100*s + 10*s}
				r := &run{span: during, history: h, process: &process{host: &host{service: svc}}, fence: int64(i + 1), started: l.start, effect: true, outcome: interrupted}
				h.runs = append(h.runs, r)
				h.calls = append(h.calls, &stepCall{span: during, step: h.steps[0], run: r, value: value, effect: true, outcome: succeeded, known: true})
			}
			for _, apply := range c.changes {
				apply(l, h)
			}
			wantViolation(t, l, c.want)
		})
	}
}
