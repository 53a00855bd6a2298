package scenario

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"
)

// Limits of a scenario.
const (
	streamsMax    = 32
	stagesMax     = 100
	faultsMax     = 100
	thresholdsMax = 200
	rateMax       = 1e6
	durationMax   = 7 * 24 * time.Hour
	spaceMax      = 10_000_000
	inFlightMax   = 100_000
	backlogMax    = 10_000_000
	batchMax      = 500     // the server's limit on items per batch
	requestMax    = 1 << 20 // the server's limit on bytes per batch
	itemBytes     = 160     // maximum size of a batched completion, excluding its event ID and result
	sendersMax    = 64
	clientsMax    = 1024
	resultMax     = 512 << 10
	rampStepsMax  = 100
	refineMax     = 10
	bytesMax      = 1 << 20 // size of the YAML file
)

var namePattern = regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,63}$`)

type validator []error

func (v *validator) failIf(invalid bool, format string, args ...any) {
	if invalid {
		*v = append(*v, fmt.Errorf(format, args...))
	}
}

// within reports whether v is in the inclusive range. It is false for NaN.
func within(v, lo, hi float64) bool { return v >= lo && v <= hi }

// Validate returns all errors in the scenario. The defaults must already be applied, as [Read]
// does.
func (s *Scenario) Validate() error {
	var v validator
	v.failIf(!namePattern.MatchString(s.Name), "name %q must be 1-64 characters of a-z, 0-9 and -", s.Name)
	v.failIf(len(s.Streams) == 0 || len(s.Streams) > streamsMax, "the scenario has %d streams; it needs 1-%d", len(s.Streams), streamsMax)
	v.failIf(len(s.Stages) == 0 || len(s.Stages) > stagesMax, "the scenario has %d stages; it needs 1-%d", len(s.Stages), stagesMax)
	v.failIf(len(s.Thresholds) > thresholdsMax, "the scenario has more than %d thresholds", thresholdsMax)
	v.failIf(!within(s.Knee.Achieved, 0.01, 1), "knee: achieved %v is outside the range 0.01-1", s.Knee.Achieved)
	v.failIf(s.Knee.P99 < time.Millisecond || s.Knee.P99 > time.Hour, "knee: p99 %v is outside the range 1ms-1h", s.Knee.P99)
	s.checkStages(&v)
	names := map[string]bool{}
	for i := range s.Streams {
		st := &s.Streams[i]
		v.failIf(names[st.Name], "stream %q is defined twice", st.Name)
		names[st.Name] = true
		st.check(&v, s.stageNames())
	}
	s.checkFaults(&v)
	s.checkThresholds(&v, names)
	return errors.Join(v...)
}

func (s *Scenario) stageNames() []string {
	names := make([]string, len(s.Stages))
	for i := range s.Stages {
		names[i] = s.Stages[i].Name
	}
	return names
}

func (s *Scenario) checkStages(v *validator) {
	seen, ramped, counted := map[string]bool{}, false, false
	for i := range s.Stages {
		st := &s.Stages[i]
		shared := slices.ContainsFunc(s.Streams, func(x Stream) bool { return x.Rate == 0 && x.RunsIn(st.Name) })
		v.failIf(!shared && !slices.ContainsFunc(s.Streams, func(x Stream) bool { return x.RunsIn(st.Name) }),
			"stage %q: no stream runs in it", st.Name)
		v.failIf(!namePattern.MatchString(st.Name), "stage %q: the name must be 1-64 characters of a-z, 0-9 and -", st.Name)
		v.failIf(seen[st.Name], "stage %q is defined twice", st.Name)
		seen[st.Name], counted = true, counted || !st.WarmUp
		v.failIf(st.For < 100*time.Millisecond || st.For > durationMax, "stage %q: for %v is outside the range 100ms-7d", st.Name, st.For)
		rateFields := 0
		if st.Rate != 0 {
			rateFields++
			v.failIf(!within(st.Rate, 0.001, rateMax), "stage %q: rate %v is outside the range 0.001-%.0f per second", st.Name, st.Rate, rateMax)
		}
		if st.OfKnee != 0 {
			rateFields++
			v.failIf(!within(st.OfKnee, 0.01, 10), "stage %q: of_knee %v is outside the range 0.01-10", st.Name, st.OfKnee)
			v.failIf(!ramped, "stage %q: of_knee needs an earlier ramp stage that finds the knee", st.Name)
		}
		if st.Ramp != nil {
			rateFields++
			ramped = ramped || !st.WarmUp
			v.failIf(!within(st.Ramp.From, 0.001, rateMax) || !within(st.Ramp.To, st.Ramp.From, rateMax),
				"stage %q: the ramp from %v to %v must ascend within 0.001-%.0f per second", st.Name, st.Ramp.From, st.Ramp.To, rateMax)
			v.failIf(st.Ramp.Refines() < 0 || st.Ramp.Refines() > refineMax, "stage %q: refine %d is outside the range 0-%d", st.Name, st.Ramp.Refines(), refineMax)
			v.failIf(st.Ramp.Steps < 2 || st.Ramp.Steps > rampStepsMax, "stage %q: steps %d is outside the range 2-%d", st.Name, st.Ramp.Steps, rampStepsMax)
		}
		v.failIf(shared && rateFields != 1, "stage %q: set exactly one of rate, of_knee and ramp", st.Name)
		v.failIf(!shared && rateFields != 0, "stage %q: all of its streams set their own rate, so the stage must not set one", st.Name)
	}
	v.failIf(!counted && len(s.Stages) > 0, "every stage is a warm-up, so nothing would be measured")
}

func (s *Stream) check(v *validator, stages []string) {
	failIf := func(invalid bool, format string, args ...any) {
		v.failIf(invalid, "stream %q: "+format, append([]any{s.Name}, args...)...)
	}
	failIf(!namePattern.MatchString(s.Name), "the name must be 1-64 characters of a-z, 0-9 and -")
	failIf(s.Tenant != "" && !namePattern.MatchString(s.Tenant), "tenant %q must be 1-64 characters of a-z, 0-9 and -", s.Tenant)
	failIf(!slices.Contains([]Call{CallSDK, CallDo, CallUnary, CallBatch}, s.Call), "call %q is not one of sdk, do, unary, batch", s.Call)
	failIf(!slices.Contains([]Work{WorkComplete, WorkClaim}, s.Work), "work %q is not one of complete, claim", s.Work)
	failIf(s.Call == CallDo && s.Work != WorkComplete, "call: do requires work: complete")
	failIf(s.Call == CallBatch && s.HandlerTime != 0, "handler_time does not apply to call: batch; use sdk or do")
	failIf(s.Work == WorkClaim && s.HandlerTime != 0, "handler_time does not apply to work: claim")
	failIf(!slices.Contains([]Arrivals{ArrivalsPoisson, ArrivalsEven}, s.Arrivals), "arrivals %q is not one of poisson, even", s.Arrivals)
	failIf(s.Rate != 0 && s.Share != 0, "set rate or share, not both")
	failIf(s.Rate != 0 && !within(s.Rate, 0.001, rateMax), "rate %v is outside the range 0.001-%.0f per second", s.Rate, rateMax)
	failIf(s.Rate == 0 && !within(s.Share, 1e-6, 1e6), "share %v is outside the range 0.000001-1,000,000", s.Share)
	for _, name := range s.Stages {
		failIf(!slices.Contains(stages, name), "unknown stage %q", name)
	}
	s.checkKeys(failIf)
	failIf(*s.ResultBytes < 0 || *s.ResultBytes > resultMax, "result_bytes %d is outside the range 0-%d", *s.ResultBytes, resultMax)
	failIf(*s.DigestBytes < 0 || *s.DigestBytes > 64, "digest_bytes %d is outside the range 0-64", *s.DigestBytes)
	failIf(s.EventIDBytes < eventIDMin || s.EventIDBytes > 512, "event_id_bytes %d is outside the range %d-512", s.EventIDBytes, eventIDMin)
	failIf(s.HandlerTime < 0 || s.HandlerTime > time.Hour, "handler_time %v is outside the range 0-1h", s.HandlerTime)
	failIf(s.Lease != 0 && (s.Lease < time.Second || s.Lease > 24*time.Hour), "lease %v is outside the range 1s-24h", s.Lease)
	failIf(s.BacklogMax < 1 || s.BacklogMax > backlogMax, "backlog_max %d is outside the range 1-%d", s.BacklogMax, backlogMax)
	failIf(s.Clients < 0 || s.Clients > clientsMax, "clients %d is outside the range 1-%d", s.Clients, clientsMax)
	failIf(s.Clients != 0 && s.Call != CallSDK && s.Call != CallDo, "clients applies only to call: sdk and do")
	if s.Call == CallBatch {
		s.checkBatches(failIf)
		return
	}
	failIf(s.InFlightMax < 1 || s.InFlightMax > inFlightMax, "in_flight_max %d is outside the range 1-%d", s.InFlightMax, inFlightMax)
	failIf(s.Linger != 0 || s.BatchMax != 0 || s.Senders != 0, "linger, batch_max and senders apply only to call: batch")
}

func (s *Stream) checkBatches(failIf func(bool, string, ...any)) {
	failIf(s.InFlightMax != 0, "in_flight_max does not apply to call: batch; use senders and batch_max")
	failIf(s.BatchMax < 1 || s.BatchMax > batchMax, "batch_max %d is outside the range 1-%d", s.BatchMax, batchMax)
	failIf(s.Linger < time.Millisecond || s.Linger > time.Second, "linger %v is outside the range 1ms-1s", s.Linger)
	failIf(s.Senders < 1 || s.Senders > sendersMax, "senders %d is outside the range 1-%d", s.Senders, sendersMax)
	size := s.BatchMax * (*s.ResultBytes + s.EventIDBytes + itemBytes)
	failIf(s.Work == WorkComplete && size > requestMax, "a batch of %d completions can reach %d bytes, but the request limit is %d; lower batch_max",
		s.BatchMax, size, requestMax)
}

func (s *Stream) checkKeys(failIf func(bool, string, ...any)) {
	drawn := s.Keys == KeysUniform || s.Keys == KeysZipf
	failIf(s.Keys != KeysFresh && !drawn, "keys %q is not one of fresh, uniform, zipf", s.Keys)
	failIf(drawn && (s.Space < 1 || s.Space > spaceMax), "space %d is outside the range 1-%d", s.Space, spaceMax)
	failIf(!drawn && s.Space != 0, "space applies only to keys: uniform and zipf")
	failIf(s.Keys == KeysZipf && !(s.Exponent > 1 && s.Exponent <= 10), "exponent %v must be above 1 and at most 10", s.Exponent)
	failIf(s.Keys != KeysZipf && s.Exponent != 0, "exponent applies only to keys: zipf")
	failIf(!(s.Duplicates.Share >= 0 && s.Duplicates.Share < 1), "duplicates.share %v must be at least 0 and below 1", s.Duplicates.Share)
	failIf(drawn && s.Duplicates.Share != 0, "duplicates applies only to keys: fresh, because uniform and zipf keys already repeat")
	failIf(s.Duplicates.Share == 0 && s.Duplicates.Lag != 0, "duplicates.lag requires duplicates.share")
	failIf(s.Duplicates.Share != 0 && !within(s.Duplicates.Lag.Seconds(), 0.001, durationMax.Seconds()), "duplicates.lag %v is outside the range 1ms-7d", s.Duplicates.Lag)
}

func (s *Scenario) checkFaults(v *validator) {
	v.failIf(len(s.Faults) > faultsMax, "the scenario has more than %d faults", faultsMax)
	v.failIf(len(s.Faults) > 0 && s.Lab == nil, "faults require a lab section, so that the load test starts the servers itself")
	if lab := s.Lab; lab != nil {
		v.failIf(lab.Store != "embedded" && lab.Store != "postgresql", "lab: store %q is not one of embedded, postgresql", lab.Store)
		v.failIf(lab.Replicas < 1 || lab.Replicas > 8, "lab: replicas %d is outside the range 1-8", lab.Replicas)
		v.failIf(lab.Store == "embedded" && lab.Replicas > 1, "lab: the embedded store supports only one replica")
	}
	for i := range s.Faults {
		fault := &s.Faults[i]
		known := []FaultKind{FaultKillReplica, FaultPauseReplica, FaultRestartDatabase, FaultSlowDisk}
		v.failIf(!slices.Contains(known, fault.Kind), "fault %d: kind %q is not one of %v", i+1, fault.Kind, known)
		v.failIf(fault.At < 0 || fault.For <= 0 || fault.At > durationMax || fault.For > durationMax, "fault %d: at must be within 0-7d, and for must be above 0 and at most 7d", i+1)
		v.failIf((fault.Kind == FaultSlowDisk) != (fault.Delay > 0) || fault.Delay < 0 || fault.Delay > time.Minute, "fault %d: slow_disk requires a delay of at most 1m, and other kinds take no delay", i+1)
		v.failIf(fault.At+fault.For >= s.SlowestPass(), "fault %d: it ends at %v, but the stages last only %v, so recovery could not be measured", i+1, fault.At+fault.For, s.SlowestPass())
		v.failIf(s.Lab != nil && (fault.Replica < 0 || fault.Replica >= s.Lab.Replicas), "fault %d: replica %d does not exist", i+1, fault.Replica)
		v.failIf(s.Lab != nil && fault.Kind == FaultRestartDatabase && s.Lab.Store == "embedded", "fault %d: restart_database requires store: postgresql", i+1)
	}
}

func (s *Scenario) checkThresholds(v *validator, streams map[string]bool) {
	for i := range s.Thresholds {
		t := &s.Thresholds[i]
		v.failIf(t.Stage != "" && !slices.Contains(s.stageNames(), t.Stage), "threshold %q: unknown stage %q", t.Text, t.Stage)
		v.failIf(t.Stream != "" && !streams[t.Stream], "threshold %q: unknown stream %q", t.Text, t.Stream)
		v.failIf(t.Metric == MetricRecovery && len(s.Faults) == 0, "threshold %q: recovery requires a fault", t.Text)
	}
}
