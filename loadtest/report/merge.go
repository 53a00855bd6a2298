package report

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"
)

const (
	// ProcessesMax is the maximum number of generator processes in a run.
	ProcessesMax = 32
	// ViolationsKept is how many violations a report lists. Later ones are only counted.
	ViolationsKept = 100
	// startSkewMax limits the difference between the processes' start times to one reporting interval.
	startSkewMax = time.Second
)

// ErrParts means that Merge did not get exactly one report from each process of one run.
var ErrParts = errors.New("the reports do not form one complete run")

// Merge combines the reports of all processes of a run, in any order. It does not modify them, and
// does not evaluate thresholds.
//
// It sums the counts and the generator CPU time, merges the latency histograms, and takes the
// server metrics from process 0. The per-second intervals store only percentiles, which cannot be
// merged exactly, so Merge uses the highest value of any process as an upper bound.
func Merge(parts []*Report) (*Report, error) {
	parts = slices.Clone(parts)
	slices.SortFunc(parts, func(a, b *Report) int { return cmp.Compare(a.Process, b.Process) })
	if err := checkParts(parts); err != nil {
		return nil, fmt.Errorf("merge reports: %w: %w", ErrParts, err)
	}
	first := parts[0]
	m := *first
	m.Process, m.Processes, m.Generator.Processes, m.Thresholds = 0, 0, len(parts), nil
	m.Violations, m.ViolationsFirst = 0, nil
	for _, p := range parts {
		if p.Began.Before(m.Began) {
			m.Began = p.Began
		}
		if p.Ended.After(m.Ended) {
			m.Ended = p.Ended
		}
		m.Interrupted = m.Interrupted || p.Interrupted
		m.Generator.IdleRate = min(m.Generator.IdleRate, p.Generator.IdleRate)
		m.Violations += p.Violations
		m.ViolationsFirst = append(m.ViolationsFirst, p.ViolationsFirst...)
	}
	slices.SortStableFunc(m.ViolationsFirst, func(a, b Violation) int { return cmp.Compare(a.At, b.At) })
	m.ViolationsFirst = m.ViolationsFirst[:min(len(m.ViolationsFirst), ViolationsKept)]
	m.Stages = mergeStages(parts, &m)
	m.Intervals = mergeIntervals(parts)
	m.Usage = withMergedAnswered(first.Usage, m.Intervals)
	return &m, nil
}

// checkParts requires exactly one report from each process of one run, sorted by process.
func checkParts(parts []*Report) error {
	if len(parts) < 2 || len(parts) > ProcessesMax {
		return fmt.Errorf("got %d reports, expected 2-%d", len(parts), ProcessesMax)
	}
	first := parts[0]
	scenario, err := json.Marshal(&first.Scenario)
	if err != nil {
		return fmt.Errorf("scenario: %w", err)
	}
	for i, p := range parts {
		if p.Processes == 0 {
			return fmt.Errorf("report %s is from a single-process run or is already merged", p.RunID)
		}
		if err := sameRun(first, p); err != nil {
			return err
		}
		if text, err := json.Marshal(&p.Scenario); err != nil || !bytes.Equal(text, scenario) {
			return errors.New("they have different scenarios")
		}
		if i > 0 && p.Process == parts[i-1].Process {
			return fmt.Errorf("two reports are from process %d", p.Process)
		}
		if p.Process != i || p.Processes != len(parts) {
			return fmt.Errorf("got %d reports, but one is from process %d of %d (counted from 0)", len(parts), p.Process, p.Processes)
		}
	}
	return nil
}

func sameRun(a, b *Report) error {
	switch {
	case a.Version != b.Version:
		return fmt.Errorf("they have versions %d and %d", a.Version, b.Version)
	case a.Generator.Version != b.Generator.Version || a.Generator.Commit != b.Generator.Commit:
		return fmt.Errorf("they were written by different builds, %s (%s) and %s (%s)",
			a.Generator.Version, a.Generator.Commit, b.Generator.Version, b.Generator.Commit)
	case a.RunID != b.RunID:
		return fmt.Errorf("they have run IDs %q and %q", a.RunID, b.RunID)
	case a.Seed != b.Seed:
		return fmt.Errorf("their seeds are %d and %d", a.Seed, b.Seed)
	case a.Knee != nil || b.Knee != nil || a.hasRamp():
		return errors.New("a ramp cannot be merged, because each process finds a different knee")
	case b.Began.Sub(a.Began).Abs() > startSkewMax:
		return fmt.Errorf("process %d started %v apart from process %d (maximum %v); check the machines' clocks",
			b.Process, b.Began.Sub(a.Began).Abs(), a.Process, startSkewMax)
	}
	return nil
}

func (r *Report) hasRamp() bool {
	for i := range r.Scenario.Stages {
		if s := &r.Scenario.Stages[i]; s.Ramp != nil || s.OfKnee != 0 {
			return true
		}
	}
	return false
}

// mergeStages merges every stage that any process reached. In an interrupted run, some processes
// may have fewer stages.
func mergeStages(parts []*Report, m *Report) []Stage {
	longest := slices.MaxFunc(parts, func(a, b *Report) int { return cmp.Compare(len(a.Stages), len(b.Stages)) })
	all := make([]Stage, len(longest.Stages))
	for i := range all {
		s := longest.Stages[i]
		s.Streams, s.Costs = emptyStreams(s.Streams), Costs{}
		if i < len(parts[0].Stages) {
			s.Costs = parts[0].Stages[i].Costs
			s.Costs.GeneratorCPU = 0
		}
		for _, p := range parts {
			if i < len(p.Stages) {
				s.add(&p.Stages[i])
			}
		}
		s.KeptUp = s.Missed(&m.Scenario.Knee) == ""
		all[i] = s
	}
	return all
}

func emptyStreams(streams []Stream) []Stream {
	empty := make([]Stream, len(streams))
	for i := range streams {
		empty[i] = Stream{Name: streams[i].Name, Tally: Tally{Decisions: map[string]int64{}, Errors: map[string]int64{}}}
	}
	return empty
}

// add adds another process's results for the same stage.
func (s *Stage) add(o *Stage) {
	s.From, s.Seconds = min(s.From, o.From), max(s.Seconds, o.Seconds)
	s.Costs.GeneratorCPU += o.Costs.GeneratorCPU
	for i := range min(len(s.Streams), len(o.Streams)) {
		s.Streams[i].Add(&o.Streams[i])
	}
}

// mergeIntervals combines the intervals that end in the same second of the run.
func mergeIntervals(parts []*Report) []Interval {
	seconds := map[time.Duration]*Interval{}
	for _, p := range parts {
		offered := map[time.Duration]float64{}
		for i := range p.Intervals {
			x := &p.Intervals[i]
			at := wholeSecond(x.At)
			if seconds[at] == nil {
				seconds[at] = &Interval{At: at, Decisions: map[string]int64{}}
			}
			// A delayed process can have two intervals in one second. Count its offered rate only
			// once.
			seconds[at].Offered += max(x.Offered, offered[at]) - offered[at]
			offered[at] = max(x.Offered, offered[at])
			seconds[at].add(x)
		}
	}
	all := make([]Interval, 0, len(seconds))
	for _, x := range seconds {
		all = append(all, *x)
	}
	slices.SortFunc(all, func(a, b Interval) int { return cmp.Compare(a.At, b.At) })
	return all
}

// wholeSecond rounds an interval's end time to seconds. The first interval ends at 1 s, so that is
// the minimum.
func wholeSecond(at time.Duration) time.Duration {
	return max(at.Round(time.Second), time.Second)
}

func (s *Interval) add(o *Interval) {
	s.Arrivals += o.Arrivals
	s.Answered += o.Answered
	s.Failed += o.Failed
	s.Unstarted += o.Unstarted
	s.Waiting += o.Waiting
	for decision, n := range o.Decisions {
		s.Decisions[decision] += n
	}
	s.IntendedP50, s.IntendedP99 = max(s.IntendedP50, o.IntendedP50), max(s.IntendedP99, o.IntendedP99)
	s.ServiceP50, s.ServiceP99 = max(s.ServiceP50, o.ServiceP50), max(s.ServiceP99, o.ServiceP99)
}

// withMergedAnswered returns a copy of usage in which Answered counts the responses of all processes, not
// only of the one that scraped the server.
func withMergedAnswered(usage []Usage, intervals []Interval) []Usage {
	usage = slices.Clone(usage)
	next, answered := 0, int64(0)
	for i := range usage {
		for ; next < len(intervals) && intervals[next].At <= wholeSecond(usage[i].At); next++ {
			answered += intervals[next].Answered
		}
		usage[i].Answered = answered
	}
	return usage
}
