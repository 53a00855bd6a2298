// Package ratio benchmarks several systems in alternating rounds and reports the ratios of their
// rates. A machine's speed varies over time, so only samples from the same round are compared.
package ratio

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/warifu/warifu/loadtest/measure"
)

// Side is one system or configuration under test.
type Side struct {
	Name    string
	Measure func(ctx context.Context, round int) (measure.Sample, error)
}

// Comparison sets a target for the ratio of two sides' rates. Ours names the numerator, and Against
// the denominator.
type Comparison struct {
	ID      string
	Unit    string // what is counted: "claims", "events"
	Ours    string
	Against string
	Budget  float64 // minimum ratio, or 0 for no target
}

// Floor adds a report row for an extra figure that one side measures, such as allocations. Key
// selects the figure in Sample.Extra, and the What field is the row's label. Budget is the lowest
// acceptable value (the highest if AtMost is set), or 0 for no target.
type Floor struct {
	ID     string
	What   string
	Side   string
	Key    string
	Budget float64
	AtMost bool // treat Budget as a maximum
}

// Experiment is a set of sides that are measured in alternating rounds.
type Experiment struct {
	Name        string
	Sides       []Side
	Comparisons []Comparison
	Floors      []Floor
	// Once measures each side once and without a warm-up round. It suits sizes
	// and counts, which do not depend on the machine's speed.
	Once bool
}

// Result holds the samples of each side, one for each round, without those of
// the warm-up round.
type Result struct {
	Name        string                      `json:"name"`
	Samples     map[string][]measure.Sample `json:"samples"`
	Order       []string                    `json:"order"` // side names, in measurement order
	Comparisons []Comparison                `json:"-"`
	Floors      []Floor                     `json:"-"`

	once bool // copied from Experiment.Once
}

// Run measures the sides alternately (A B A B …), for one warm-up round and then the given number
// of rounds. It passes one line of progress per sample to the callback.
func (e *Experiment) Run(ctx context.Context, rounds int, progress func(string)) (*Result, error) {
	r := &Result{Name: e.Name, Samples: map[string][]measure.Sample{}, Comparisons: e.Comparisons, Floors: e.Floors, once: e.Once}
	for _, side := range e.Sides {
		r.Order = append(r.Order, side.Name)
	}
	first := 0
	if e.Once {
		first, rounds = 1, 1
	}
	for round := first; round <= rounds; round++ {
		for _, side := range e.Sides {
			s, err := side.Measure(ctx, round)
			if err == nil && s.Ops == 0 {
				err = errors.New("no operation finished within the measurement window")
			}
			if err != nil {
				return nil, fmt.Errorf("%s: %s: round %d: %w", e.Name, side.Name, round, err)
			}
			if round > 0 {
				r.Samples[side.Name] = append(r.Samples[side.Name], s)
			}
			if e.Once {
				progress(fmt.Sprintf("%s  %s", e.Name, side.Name))
				continue
			}
			progress(fmt.Sprintf("%s round %d/%d  %-28s %10.0f/s  p50 %6.2f ms%s", e.Name, round, rounds, side.Name, s.Rate(), s.P50/1000, cpuNote(&s)))
		}
	}
	return r, nil
}

// cpuNote gives each process's CPU time per operation, if it was measured.
func cpuNote(s *measure.Sample) string {
	if s.ClientCPU+s.ServerCPU == 0 {
		return ""
	}
	each := 1e6 / float64(s.Ops)
	return fmt.Sprintf("  CPU µs/op: client %.1f, server %.1f, database %.1f, deferred %.1f",
		s.ClientCPU*each, (s.ServerCPU-s.DatabaseCPU)*each, s.DatabaseCPU*each, s.ServerCPUAfter*each)
}

// Spread is a median with the least and the greatest value.
type Spread struct{ Median, Min, Max float64 }

// SpreadOf returns the spread of values. All fields are NaN if values is empty.
func SpreadOf(values []float64) Spread {
	if len(values) == 0 {
		return Spread{Median: math.NaN(), Min: math.NaN(), Max: math.NaN()}
	}
	v := slices.Sorted(slices.Values(values))
	n := len(v)
	median := v[n/2]
	if n%2 == 0 {
		median = (v[n/2-1] + v[n/2]) / 2
	}
	return Spread{Median: median, Min: v[0], Max: v[n-1]}
}

// Of extracts a number from each of a side's samples and returns the spread.
func (r *Result) Of(side string, number func(*measure.Sample) float64) Spread {
	var values []float64
	for i := range r.Samples[side] {
		values = append(values, number(&r.Samples[side][i]))
	}
	return SpreadOf(values)
}

// Ratio is the spread of the ratios of rates, each taken within one round.
func (r *Result) Ratio(c *Comparison) Spread {
	ours, theirs := r.Samples[c.Ours], r.Samples[c.Against]
	var values []float64
	for i := range min(len(ours), len(theirs)) {
		values = append(values, ours[i].Rate()/theirs[i].Rate())
	}
	return SpreadOf(values)
}

// CPURatio divides the CPU time per operation of c.Against by that of c.Ours in each round, and
// returns the spread. It covers client and server. On a busy machine it is steadier than
// [Result.Ratio].
func (r *Result) CPURatio(c *Comparison) Spread {
	ours, theirs := r.Samples[c.Ours], r.Samples[c.Against]
	var values []float64
	for i := range min(len(ours), len(theirs)) {
		values = append(values, theirs[i].CPUPerOp()/ours[i].CPUPerOp())
	}
	return SpreadOf(values)
}

// Verdict returns a Markdown table cell that says whether a value reaches its budget, the lowest
// acceptable value.
func Verdict(value, budget float64) string {
	switch {
	case budget == 0:
		return "–"
	case value >= budget:
		return "pass"
	}
	return "**missed**"
}
