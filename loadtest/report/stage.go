package report

import (
	"fmt"
	"time"

	"github.com/warifu/warifu/loadtest/latency"
	"github.com/warifu/warifu/loadtest/scenario"
)

// All returns the combined results of all request streams in this stage of the load test.
func (s *Stage) All() Stream {
	all := Stream{Tally: Tally{Decisions: map[string]int64{}, Errors: map[string]int64{}}}
	for i := range s.Streams {
		all.Add(&s.Streams[i])
	}
	return all
}

// Counts is All without the histograms, which take time to merge.
func (s *Stage) Counts() Tally {
	all := Stream{Tally: Tally{Decisions: map[string]int64{}, Errors: map[string]int64{}}}
	for i := range s.Streams {
		all.Add(&Stream{Tally: s.Streams[i].Tally})
	}
	return all.Tally
}

// Add adds the counts and histograms of o to s.
func (s *Stream) Add(o *Stream) {
	s.Offered += o.Offered
	s.Arrivals += o.Arrivals
	s.Answered += o.Answered
	s.InTime += o.InTime
	s.Failed += o.Failed
	s.Unstarted += o.Unstarted
	s.Completed += o.Completed
	s.Replays += o.Replays
	s.Takeovers += o.Takeovers
	s.InFlightMost += o.InFlightMost
	for decision, n := range o.Decisions {
		s.Decisions[decision] += n
	}
	for code, n := range o.Errors {
		s.Errors[code] += n
	}
	for _, h := range []struct{ to, from *latency.Histogram }{
		{&s.Intended, &o.Intended}, {&s.Service, &o.Service}, {&s.Completion, &o.Completion}, {&s.Late, &o.Late},
	} {
		h.to.Merge(h.from)
	}
}

// Achieved returns the responses per second, excluding responses after the end of the stage.
func (s *Stage) Achieved() float64 {
	inTime := int64(0)
	for i := range s.Streams {
		inTime += s.Streams[i].InTime
	}
	if s.Seconds == 0 {
		return 0
	}
	return float64(inTime) / s.Seconds
}

// Offered returns the configured arrivals per second of all streams.
func (s *Stage) Offered() float64 {
	offered := 0.0
	for i := range s.Streams {
		offered += s.Streams[i].Offered
	}
	return offered
}

// Missed checks the stage against k's limits on the fraction of timely responses and on p99
// latency. It describes the first limit that was missed, or returns "" if the server kept up.
func (s *Stage) Missed(k *scenario.Knee) string {
	all := s.All()
	if all.Arrivals == 0 {
		return "there were no arrivals"
	}
	if fraction := float64(all.InTime) / float64(all.Arrivals); fraction < k.Achieved {
		return fmt.Sprintf("%.1f %% of arrivals were answered in time (minimum %.1f %%)", 100*fraction, 100*k.Achieved)
	}
	if p99 := all.Intended.Quantile(0.99); p99 > k.P99 {
		return fmt.Sprintf("the 99th percentile of intended latency was %v (maximum %v)", p99.Round(time.Millisecond), k.P99)
	}
	return ""
}

// Price converts CPU seconds to microseconds per answered claim. ok is false if cpu is unknown or
// no claim was answered.
func (s *Stage) Price(cpu float64) (micros float64, ok bool) {
	answered := int64(0)
	for i := range s.Streams {
		answered += s.Streams[i].Answered
	}
	if cpu <= 0 || answered == 0 {
		return 0, false
	}
	return cpu * 1e6 / float64(answered), true
}

// Title returns the name of a load test stage. If the stage raises its rate in steps, the step
// number follows.
func (s *Stage) Title() string {
	if s.Step == 0 {
		return s.Name
	}
	return fmt.Sprintf("%s %d", s.Name, s.Step)
}
