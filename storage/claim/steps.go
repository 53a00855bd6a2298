package claim

import (
	"slices"
)

// A step is one effect of a handler that has several. The record keeps each step's status and result, so
// that a later grant skips the finished ones (I13). A held step also saves its start, and is open from
// then until its outcome is known.

// StepStatus says how far a step has come. The values are stored and must not change.
type StepStatus uint8

// The statuses of a step.
const (
	StepStarted StepStatus = iota + 1 // it is open
	StepFinished
	StepNoEffect // its latest start had none, so it may run again
)

// StepSource is who gave a step its status. The values are stored and must not change.
type StepSource uint8

// The sources of a step's status.
const (
	ByWorker StepSource = iota
	ByLookup
	ByOperator
)

// StepState is what drivers need to know about a record's steps. The values are stored and must not change.
type StepState uint8

// The states of a record's steps.
const (
	NoSteps       StepState = iota // no step has had an effect
	StepsFinished                  // some have finished, and none is open
	StepOpen
)

// StepRecord is what a record keeps about one step.
type StepRecord struct {
	Name   string
	Status StepStatus
	Source StepSource
	Number uint32 // of its latest start
	At     Time
	Size   int // of its result, before encryption

	// Only Record.StepsWithResults sets these.
	Result  []byte
	Omitted Omission
}

// StepReport gives a step a new status.
type StepReport struct {
	Name   string
	Status StepStatus
	// Number identifies the start that a worker's StepStarted or StepNoEffect is about.
	Number  uint32
	Result  []byte
	Omitted Omission
	// Sealed, if set, is stored in place of Result.
	Sealed []byte
}

// StepChange applies reports of different steps, all or none. A store must not modify it.
type StepChange struct {
	// Base is the Record.Steps that the change expects. A save may guess it, and so needs no read.
	Base    []byte
	Reports []StepReport
	Source  StepSource
	At      Time
	// ResultBytesMax limits the total size of the event's step results.
	ResultBytesMax int32
}

// StepPlan is the effect of a StepChange on the record.
type StepPlan struct {
	Status  Status
	Steps   []byte // replaces Record.Steps; nil if nothing changes
	Results []byte // is appended to Record.StepResults
	State   StepState
	// ResultsSize estimates the length of Record.StepResults afterwards.
	ResultsSize int
}

// Writes reports whether the plan changes the record.
func (p StepPlan) Writes() bool { return p.Steps != nil }

// on returns c based on the record's steps.
func (c *StepChange) on(rec *Record) *StepChange {
	based := *c
	based.Base = rec.Steps
	return &based
}

// Starts reports whether the change opens a step, which needs a live lease.
func (c *StepChange) Starts() bool {
	return slices.ContainsFunc(c.Reports, func(r StepReport) bool { return r.Status == StepStarted })
}

// Plan applies the reports to Base.
func (c *StepChange) Plan() StepPlan {
	steps, changed := DecodeSteps(c.Base), false
	var results []byte
	for i := range c.Reports {
		r := &c.Reports[i]
		at := slices.IndexFunc(steps, func(s StepRecord) bool { return s.Name == r.Name })
		var old StepRecord
		if at >= 0 {
			old = steps[at]
		}
		switch applies := c.applies(r, &old); {
		case !applies && r.Status == StepStarted && (old.Status != StepStarted || old.Number != r.Number):
			return StepPlan{Status: Stale}
		case !applies:
			continue
		case at < 0 && len(steps) >= StepsMax:
			return StepPlan{Status: TooManySteps}
		case at < 0:
			at, steps = len(steps), append(steps, old)
		}
		steps[at], changed = StepRecord{Name: r.Name, Status: r.Status, Source: c.Source, Number: max(old.Number, r.Number), At: c.At}, true
		if r.Status == StepFinished {
			var result StepResult
			result, steps[at].Size = r.stored(int(c.ResultBytesMax) - resultBytes(steps))
			results = result.Append(results)
		}
	}
	if !changed {
		return StepPlan{Status: OK}
	}
	return StepPlan{Status: OK, Steps: encodeSteps(steps), Results: results, State: stateOf(steps), ResultsSize: resultBytes(steps) + len(steps)*resultOverheadUsual}
}

// applies reports whether r changes a step, which is zero if the record does not have it.
func (c *StepChange) applies(r *StepReport, old *StepRecord) bool {
	switch {
	case c.Source == ByOperator && r.Status == StepFinished: // this also corrects a result
		return true
	case c.Source != ByWorker:
		return old.Status == StepStarted
	case old.Status == StepFinished:
		return false
	case r.Status == StepFinished:
		return true
	case old.Status == StepStarted:
		return r.Status == StepNoEffect && r.Number == old.Number
	}
	// A report of no effect is stored even without its start, which may still be in flight.
	return r.Number > old.Number
}

// stored returns the result to store, and how much of the room it takes.
func (r *StepReport) stored(room int) (StepResult, int) {
	switch {
	case r.Omitted != NotOmitted:
		return StepResult{Name: r.Name, Omitted: r.Omitted}, 0
	case len(r.Result) > max(room, 0):
		return StepResult{Name: r.Name, Omitted: TooLarge}, 0
	case r.Sealed != nil:
		return StepResult{Name: r.Name, Body: r.Sealed, Sealed: true}, len(r.Result)
	}
	return StepResult{Name: r.Name, Body: r.Result}, len(r.Result)
}

func resultBytes(steps []StepRecord) (n int) {
	for i := range steps {
		n += steps[i].Size
	}
	return n
}

func stateOf(steps []StepRecord) StepState {
	state := NoSteps
	for i := range steps {
		switch steps[i].Status {
		case StepStarted:
			return StepOpen
		case StepFinished:
			state = StepsFinished
		case StepNoEffect:
		}
	}
	return state
}

func (r *Record) applySteps(p StepPlan) {
	if !p.Writes() {
		return
	}
	r.Steps, r.StepState = p.Steps, p.State
	if len(p.Results) > 0 {
		r.StepResults = slices.Concat(r.StepResults, p.Results)
	}
}

// OpenSteps returns the names of the steps that keep an unfinished event held.
func (r *Record) OpenSteps() []string {
	if r.StepState != StepOpen {
		return nil
	}
	return r.StepNames(StepStarted)
}

// StepNames returns the names of the steps with a status.
func (r *Record) StepNames(status StepStatus) (names []string) {
	for _, s := range DecodeSteps(r.Steps) {
		if s.Status == status {
			names = append(names, s.Name)
		}
	}
	return names
}

// StepsWithResults returns the steps of an unfinished record whose results are loaded.
func (r *Record) StepsWithResults() []StepRecord {
	if len(r.Steps) == 0 {
		return nil
	}
	results := map[string]StepResult{}
	for _, result := range DecodeStepResults(r.StepResults) {
		results[result.Name] = result // a correction follows the result that it replaces
	}
	steps := DecodeSteps(r.Steps)
	for i := range steps {
		s := &steps[i]
		if result, ok := results[s.Name]; ok && !result.Sealed {
			s.Result, s.Omitted = result.Body, result.Omitted
		} else if s.Status == StepFinished {
			s.Omitted = Unreadable
		}
	}
	return steps
}
