package report

import (
	"errors"
	"fmt"
	"time"

	"github.com/warifu/warifu/loadtest/latency"
)

// Limits for a report that is read from a file. They exceed the values of any real run, and keep
// sums and quotients finite.
const (
	streamsMax     = 32
	stagesMax      = 100 * 110 // a stage that ramps up its rate is reported as one stage per step
	intervalsMax   = 14 * 24 * 3600
	faultsMax      = 100
	listMax        = 1000
	namesMax       = 1000 // distinct decision names or error codes
	nameBytesMax   = 64 << 10
	runDurationMax = 60 * 24 * time.Hour
	latencyMax     = 2 * time.Hour
	countMax       = int64(1e15)
	amountMax      = 1e18
	coresMax       = 1 << 16
)

// validator collects the first errorsMax errors. A corrupt file could produce thousands.
type validator []error

const errorsMax = 10

func (v *validator) failIf(invalid bool, format string, args ...any) {
	if invalid && len(*v) < errorsMax {
		*v = append(*v, fmt.Errorf(format, args...))
	}
}

// check returns an error if any value of a decoded report is out of bounds.
func (r *Report) check() error {
	var v validator
	v.failIf(len(r.Stages) > stagesMax, "there are more than %d stages", stagesMax)
	v.failIf(len(r.Intervals) > intervalsMax || len(r.Usage) > intervalsMax || len(r.Settled) > stagesMax, "there are more than %d intervals", intervalsMax)
	v.failIf(len(r.Faults) > faultsMax, "there are more than %d faults", faultsMax)
	v.failIf(len(r.ViolationsFirst) > listMax || len(r.Thresholds) > listMax, "there are more than %d violations or thresholds", listMax)
	if v != nil {
		return errors.Join(v...)
	}
	r.checkScenario(&v)
	v.count("violations", r.Violations)
	v.count("cores and processes", int64(r.Generator.Cores), int64(r.Generator.GOMAXPROCS), int64(r.Generator.Processes), int64(r.Server.Cores))
	v.failIf(max(r.Generator.Cores, r.Generator.GOMAXPROCS, r.Generator.Processes, r.Server.Cores) > coresMax, "a machine has more than %d cores", coresMax)
	v.amount("generator", r.Generator.IdleRate, float64(r.Generator.Memory))
	if r.Server.Rest != nil {
		// Rest is the idle server's CPU use. Timing noise can make it negative.
		v.failIf(!(*r.Server.Rest >= -coresMax && *r.Server.Rest <= coresMax), "idle cores: %v is out of bounds", *r.Server.Rest)
	}
	if r.Knee != nil {
		v.amount("knee", r.Knee.Rate, r.Knee.Broke)
	}
	for i := range r.Stages {
		r.Stages[i].check(&v)
	}
	r.checkTimes(&v)
	for i := range r.Thresholds {
		v.failIf(!finite(r.Thresholds[i].Value) || !finite(r.Thresholds[i].Threshold.Value), "threshold %d has a value out of bounds", i+1)
	}
	return errors.Join(v...)
}

func (r *Report) checkScenario(v *validator) {
	for i := range r.Scenario.Streams {
		s := &r.Scenario.Streams[i]
		v.failIf(s.ResultBytes == nil || s.DigestBytes == nil, "scenario: stream %d has no result_bytes or digest_bytes", i+1)
	}
	if *v != nil {
		return
	}
	if err := r.Scenario.Validate(); err != nil {
		v.failIf(true, "scenario: %w", err)
	}
}

// checkTimes validates the intervals, usage samples, faults and violations.
func (r *Report) checkTimes(v *validator) {
	last := time.Duration(0)
	for i := range r.Intervals {
		s := &r.Intervals[i]
		v.failIf(s.At <= last || s.At > runDurationMax, "interval %d: time is out of order or out of bounds", i+1)
		last = s.At
		v.amount("interval", s.Offered)
		v.count("interval", s.Arrivals, s.Answered, s.Failed, s.Unstarted, s.Waiting)
		v.names("interval", s.Decisions)
		v.latency("interval", s.IntendedP50, s.IntendedP99, s.ServiceP50, s.ServiceP99)
	}
	last = -1
	for i := range r.Usage {
		v.failIf(r.Usage[i].At <= last || r.Usage[i].At > runDurationMax, "usage %d: time is out of order or out of bounds", i+1)
		last = r.Usage[i].At
		r.Usage[i].check(v)
	}
	for i := range r.Settled {
		v.elapsed("settled", r.Settled[i].At)
		r.Settled[i].check(v)
	}
	for i := range r.Faults {
		x := &r.Faults[i]
		v.elapsed("fault", x.Began, x.Ended)
		v.failIf(x.Ended < x.Began, "fault %d ends before it starts", i+1)
		if x.Recovered != nil {
			// Negative values are accepted, although the load test does not produce them.
			v.failIf(*x.Recovered < -runDurationMax || *x.Recovered > runDurationMax, "fault %d: recovery time is out of bounds", i+1)
		}
	}
	for i := range r.ViolationsFirst {
		v.elapsed("violation", r.ViolationsFirst[i].At)
	}
}

func (s *Stage) check(v *validator) {
	v.failIf(len(s.Name) > nameBytesMax || s.Step < 0 || s.Step > stagesMax, "stage %.64q: the name is too long or step %d is out of bounds", s.Name, s.Step)
	v.elapsed("stage", s.From)
	v.failIf(!(s.Seconds >= 0 && s.Seconds <= runDurationMax.Seconds()), "stage %.64q: duration %v s is out of bounds", s.Name, s.Seconds)
	v.failIf(len(s.Streams) > streamsMax, "stage %.64q has more than %d streams", s.Name, streamsMax)
	for i := range s.Streams {
		s.Streams[i].check(v)
	}
	c := &s.Costs
	v.amount("costs", c.GeneratorCPU, c.ServerCPU, c.ServerCPUAfter, c.DatabaseCPU, c.Trips, c.Items, c.TripSeconds, c.RPCs, c.Written,
		c.NetworkIn, c.NetworkOut, c.Skipped, c.Read)
}

func (s *Stream) check(v *validator) {
	v.failIf(len(s.Name) > nameBytesMax, "stream %.64q: its name is too long", s.Name)
	v.amount("stream", s.Offered)
	v.count("stream", s.Arrivals, s.Answered, s.InTime, s.Failed, s.Unstarted, s.Completed, s.Replays, s.Takeovers, s.InFlightMost)
	v.names("decisions", s.Decisions)
	v.names("errors", s.Errors)
	for _, h := range []*latency.Histogram{&s.Intended, &s.Service, &s.Completion, &s.Late} {
		v.failIf(h.Count() > countMax || h.Max() < 0 || h.Max() > latencyMax, "stream %.64q has a histogram out of bounds", s.Name)
	}
}

func (u *Usage) check(v *validator) {
	v.amount("usage", u.CPU, u.Memory, u.Disk, u.Log, u.Records, u.FilterBytes, u.Goroutines, u.RPCs, u.Trips, u.TripSeconds)
	v.count("usage", u.Answered)
}

func finite(v float64) bool { return v >= -amountMax && v <= amountMax }

func (v *validator) amount(what string, all ...float64) {
	for _, value := range all {
		v.failIf(!(value >= 0 && value <= amountMax), "%s: %v is out of bounds", what, value)
	}
}

func (v *validator) count(what string, all ...int64) {
	for _, n := range all {
		v.failIf(n < 0 || n > countMax, "%s: count %d is out of bounds", what, n)
	}
}

func (v *validator) latency(what string, all ...time.Duration) {
	for _, d := range all {
		v.failIf(d < 0 || d > latencyMax, "%s: latency %v is out of bounds", what, d)
	}
}

func (v *validator) elapsed(what string, all ...time.Duration) {
	for _, d := range all {
		v.failIf(d < 0 || d > runDurationMax, "%s: time %v is out of bounds", what, d)
	}
}

func (v *validator) names(what string, counts map[string]int64) {
	v.failIf(len(counts) > namesMax, "%s: more than %d names", what, namesMax)
	for name, n := range counts {
		v.failIf(len(name) > nameBytesMax, "%s: a name of %d bytes is too long", what, len(name))
		v.count(what, n)
	}
}
