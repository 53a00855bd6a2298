package drive

import (
	"sync"
	"time"

	"github.com/warifu/warifu/loadtest/latency"
	"github.com/warifu/warifu/loadtest/oracle"
	"github.com/warifu/warifu/loadtest/report"
)

// Arrival is a claim of event number N that the load generator is scheduled to send. Due is
// relative to the start of the load test.
type Arrival struct {
	N   uint64
	Due time.Duration
}

// claimResult is the outcome of an arrival's claim.
type claimResult struct {
	Arrival
	claim oracle.Claim
	code  string // error code, if the claim failed
}

// Second holds the counts and latencies of one reporting interval. Intended latency is measured
// from when a claim was due, and Service latency from when it was sent.
type Second struct {
	report.Tally
	Intended, Service latency.Histogram
}

// recorder accumulates the results of one traffic stream, both for the current stage (phase) of the
// load test and for the current reporting interval. It is safe for concurrent use.
type recorder struct {
	mu       sync.Mutex
	stageEnd time.Duration // later responses do not count toward Tally.InTime
	stage    report.Stream
	interval Second
}

// begin resets the stage results for a new stage.
func (r *recorder) begin(name string, offered float64, end time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stageEnd = end
	r.stage = report.Stream{Name: name, Offered: offered, Tally: NewTally()}
}

// NewTally returns an empty tally with its maps allocated.
func NewTally() report.Tally {
	return report.Tally{Decisions: map[string]int64{}, Errors: map[string]int64{}}
}

// take returns the stage's results and resets them.
func (r *recorder) take() report.Stream {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.stage
	r.stage = report.Stream{Tally: NewTally()}
	return s
}

// addInterval adds the current interval's results to s and starts a new interval.
func (r *recorder) addInterval(s *Second) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := &r.interval
	s.Arrivals += i.Arrivals
	s.Answered += i.Answered
	s.Failed += i.Failed
	s.Unstarted += i.Unstarted
	for decision, n := range i.Decisions {
		s.Decisions[decision] += n
	}
	s.Intended.Merge(&i.Intended)
	s.Service.Merge(&i.Service)
	i.Tally = NewTally()
	i.Intended.Reset()
	i.Service.Reset()
}

// arrived counts due arrivals and records how late the generator picked them up.
func (r *recorder) arrived(due []Arrival, now time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stage.Arrivals += int64(len(due))
	r.interval.Arrivals += int64(len(due))
	for i := range due {
		r.stage.Late.Record(now - due[i].Due)
	}
}

// unstarted counts arrivals that will never be sent, with their waiting time as their latency.
func (r *recorder) unstarted(dropped []Arrival, now time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stage.Unstarted += int64(len(dropped))
	r.interval.Unstarted += int64(len(dropped))
	for i := range dropped {
		r.stage.Intended.Record(now - dropped[i].Due)
		r.interval.Intended.Record(now - dropped[i].Due)
	}
}

func (r *recorder) answered(all []claimResult) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range all {
		result := &all[i]
		// Failed claims count too. Otherwise a stall that makes calls time out would not show in
		// the latency.
		intended := result.claim.Answered - result.Due
		r.stage.Intended.Record(intended)
		r.interval.Intended.Record(intended)
		if result.claim.Answer == oracle.Failed {
			r.stage.Failed++
			r.interval.Failed++
			r.stage.Errors[result.code]++
			continue
		}
		r.stage.Answered++
		r.interval.Answered++
		if result.claim.Answered <= r.stageEnd {
			r.stage.InTime++
		}
		r.stage.Decisions[result.claim.Word]++
		r.interval.Decisions[result.claim.Word]++
		if result.claim.Takeover {
			r.stage.Takeovers++
		}
		if result.claim.Answer == oracle.Duplicate && !result.claim.Omitted {
			r.stage.Replays++
		}
		service := result.claim.Answered - result.claim.Sent
		r.stage.Service.Record(service)
		r.interval.Service.Record(service)
	}
}

func (r *recorder) completed(took time.Duration, code string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if code != "" {
		r.stage.Errors["complete: "+code]++
		return
	}
	r.stage.Completed++
	r.stage.Completion.Record(took)
}

func (r *recorder) inFlight(n int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stage.InFlightMost = max(r.stage.InFlightMost, n)
}
