package scenario

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"reflect"
	"regexp"
	"slices"
	"time"

	"github.com/warifu/warifu/api/input"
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
	resultMax     = 512 << 10
	rampStepsMax  = 100
	refineMax     = 10
	bytesMax      = 1 << 20 // size of the YAML file
)

// Defaults of a scenario.
const (
	ConsumerDefault = "loadtest"
	eventIDDefault  = 40
	eventIDMin      = 33
	resultDefault   = 64
	digestDefault   = 32
	lagDefault      = time.Second
	lingerDefault   = 4 * time.Millisecond
	inFlightDefault = 4096
	backlogDefault  = 1_000_000
	batchDefault    = 256
	sendersDefault  = 4
	achievedDefault = 0.95
	refineDefault   = 3
	p99Default      = time.Second
)

var nameForm = regexp.MustCompile(`^[a-z0-9][a-z0-9-]{0,63}$`)

// Read parses a YAML scenario, applies the defaults and validates it. It reports all validation
// errors together.
func Read(r io.Reader) (*Scenario, error) {
	s := &Scenario{}
	text, err := input.Read(r, bytesMax)
	if err == nil {
		err = input.YAML(text, s)
	}
	if err == nil && reflect.ValueOf(*s).IsZero() {
		err = errors.New("the file is empty")
	}
	if err != nil {
		return nil, fmt.Errorf("read scenario: %w", err)
	}
	s.withDefaults()
	if err := s.Validate(); err != nil {
		return nil, err
	}
	return s, nil
}

func (s *Scenario) withDefaults() {
	s.Knee.Achieved = cmp.Or(s.Knee.Achieved, achievedDefault)
	s.Knee.P99 = cmp.Or(s.Knee.P99, p99Default)
	if s.Lab != nil {
		s.Lab.Store, s.Lab.Replicas = word(s.Lab.Store, "embedded"), cmp.Or(s.Lab.Replicas, 1)
	}
	for i := range s.Faults {
		s.Faults[i].Kind = word(s.Faults[i].Kind, "")
	}
	for i := range s.Stages {
		if ramp := s.Stages[i].Ramp; ramp != nil {
			refine := ramp.Refines()
			ramp.Refine = &refine
		}
	}
	for i := range s.Streams {
		s.Streams[i].withDefaults()
	}
}

func (s *Stream) withDefaults() {
	s.Consumer = cmp.Or(s.Consumer, ConsumerDefault)
	s.Call, s.Work = word(s.Call, CallSDK), word(s.Work, WorkComplete)
	s.Keys, s.Arrivals = word(s.Keys, KeysFresh), word(s.Arrivals, ArrivalsPoisson)
	if s.Rate == 0 {
		s.Share = cmp.Or(s.Share, 1)
	}
	if s.Duplicates.Share > 0 {
		s.Duplicates.Lag = cmp.Or(s.Duplicates.Lag, lagDefault)
	}
	if s.ResultBytes == nil {
		s.ResultBytes = new(resultDefault)
	}
	if s.DigestBytes == nil {
		s.DigestBytes = new(digestDefault)
	}
	s.EventIDBytes = cmp.Or(s.EventIDBytes, eventIDDefault)
	s.BacklogMax = cmp.Or(s.BacklogMax, backlogDefault)
	if s.Call != CallBatch {
		s.InFlightMax = cmp.Or(s.InFlightMax, inFlightDefault)
		return
	}
	s.BatchMax, s.Senders = cmp.Or(s.BatchMax, batchDefault), cmp.Or(s.Senders, sendersDefault)
	s.Linger = cmp.Or(s.Linger, lingerDefault)
}

// word normalizes the spelling of an enum value, and returns fallback if it is empty.
func word[T ~string](v, fallback T) T { return cmp.Or(T(input.Fold(string(v))), fallback) }

// faults collects validation errors.
type faults []error

func (f *faults) refuse(broken bool, format string, args ...any) {
	if broken {
		*f = append(*f, fmt.Errorf(format, args...))
	}
}

// within reports whether v is in the inclusive range. It is false for NaN.
func within(v, least, most float64) bool { return v >= least && v <= most }

// Validate returns all errors in the scenario. The defaults must already be applied, as [Read]
// does.
func (s *Scenario) Validate() error {
	var f faults
	f.refuse(!nameForm.MatchString(s.Name), "name %q must be 1-64 characters of a-z, 0-9 and -", s.Name)
	f.refuse(len(s.Streams) == 0 || len(s.Streams) > streamsMax, "the scenario has %d streams; it needs 1-%d", len(s.Streams), streamsMax)
	f.refuse(len(s.Stages) == 0 || len(s.Stages) > stagesMax, "the scenario has %d stages; it needs 1-%d", len(s.Stages), stagesMax)
	f.refuse(len(s.Thresholds) > thresholdsMax, "the scenario has more than %d thresholds", thresholdsMax)
	f.refuse(!within(s.Knee.Achieved, 0.01, 1), "knee: achieved %v is outside the range 0.01-1", s.Knee.Achieved)
	f.refuse(s.Knee.P99 < time.Millisecond || s.Knee.P99 > time.Hour, "knee: p99 %v is outside the range 1ms-1h", s.Knee.P99)
	s.checkStages(&f)
	names := map[string]bool{}
	for i := range s.Streams {
		st := &s.Streams[i]
		f.refuse(names[st.Name], "stream %q is defined twice", st.Name)
		names[st.Name] = true
		st.check(&f, s.stageNames())
	}
	s.checkFaults(&f)
	s.checkThresholds(&f, names)
	return errors.Join(f...)
}

func (s *Scenario) stageNames() []string {
	names := make([]string, len(s.Stages))
	for i := range s.Stages {
		names[i] = s.Stages[i].Name
	}
	return names
}

func (s *Scenario) checkStages(f *faults) {
	seen, ramped, counted := map[string]bool{}, false, false
	for i := range s.Stages {
		st := &s.Stages[i]
		shared := slices.ContainsFunc(s.Streams, func(x Stream) bool { return x.Rate == 0 && x.RunsIn(st.Name) })
		f.refuse(!shared && !slices.ContainsFunc(s.Streams, func(x Stream) bool { return x.RunsIn(st.Name) }),
			"stage %q: no stream runs in it", st.Name)
		f.refuse(!nameForm.MatchString(st.Name), "stage %q: the name must be 1-64 characters of a-z, 0-9 and -", st.Name)
		f.refuse(seen[st.Name], "stage %q is defined twice", st.Name)
		seen[st.Name], counted = true, counted || !st.WarmUp
		f.refuse(st.For < 100*time.Millisecond || st.For > durationMax, "stage %q: for %v is outside the range 100ms-7d", st.Name, st.For)
		ways := 0
		if st.Rate != 0 {
			ways++
			f.refuse(!within(st.Rate, 0.001, rateMax), "stage %q: rate %v is outside the range 0.001-%.0f per second", st.Name, st.Rate, rateMax)
		}
		if st.OfKnee != 0 {
			ways++
			f.refuse(!within(st.OfKnee, 0.01, 10), "stage %q: of_knee %v is outside the range 0.01-10", st.Name, st.OfKnee)
			f.refuse(!ramped, "stage %q: of_knee needs an earlier ramp stage that finds the knee", st.Name)
		}
		if st.Ramp != nil {
			ways++
			ramped = ramped || !st.WarmUp
			f.refuse(!within(st.Ramp.From, 0.001, rateMax) || !within(st.Ramp.To, st.Ramp.From, rateMax),
				"stage %q: the ramp from %v to %v must ascend within 0.001-%.0f per second", st.Name, st.Ramp.From, st.Ramp.To, rateMax)
			f.refuse(st.Ramp.Refines() < 0 || st.Ramp.Refines() > refineMax, "stage %q: refine %d is outside the range 0-%d", st.Name, st.Ramp.Refines(), refineMax)
			f.refuse(st.Ramp.Steps < 2 || st.Ramp.Steps > rampStepsMax, "stage %q: steps %d is outside the range 2-%d", st.Name, st.Ramp.Steps, rampStepsMax)
		}
		f.refuse(shared && ways != 1, "stage %q: set exactly one of rate, of_knee and ramp", st.Name)
		f.refuse(!shared && ways != 0, "stage %q: all of its streams set their own rate, so the stage must not set one", st.Name)
	}
	f.refuse(!counted && len(s.Stages) > 0, "every stage is a warm-up, so nothing would be measured")
}

func (s *Stream) check(f *faults, stages []string) {
	refuse := func(broken bool, format string, args ...any) {
		f.refuse(broken, "stream %q: "+format, append([]any{s.Name}, args...)...)
	}
	refuse(!nameForm.MatchString(s.Name), "the name must be 1-64 characters of a-z, 0-9 and -")
	refuse(s.Tenant != "" && !nameForm.MatchString(s.Tenant), "tenant %q must be 1-64 characters of a-z, 0-9 and -", s.Tenant)
	refuse(!slices.Contains([]Call{CallSDK, CallDo, CallUnary, CallBatch}, s.Call), "call %q is not one of sdk, do, unary, batch", s.Call)
	refuse(!slices.Contains([]Work{WorkComplete, WorkClaim}, s.Work), "work %q is not one of complete, claim", s.Work)
	refuse(s.Call == CallDo && s.Work != WorkComplete, "call: do requires work: complete")
	refuse(s.Call == CallBatch && s.HandlerTime != 0, "handler_time does not apply to call: batch; use sdk or do")
	refuse(s.Work == WorkClaim && s.HandlerTime != 0, "handler_time does not apply to work: claim")
	refuse(!slices.Contains([]Arrivals{ArrivalsPoisson, ArrivalsEven}, s.Arrivals), "arrivals %q is not one of poisson, even", s.Arrivals)
	refuse(s.Rate != 0 && s.Share != 0, "set rate or share, not both")
	refuse(s.Rate != 0 && !within(s.Rate, 0.001, rateMax), "rate %v is outside the range 0.001-%.0f per second", s.Rate, rateMax)
	refuse(s.Rate == 0 && !within(s.Share, 1e-6, 1e6), "share %v is outside the range 0.000001-1,000,000", s.Share)
	for _, name := range s.Stages {
		refuse(!slices.Contains(stages, name), "unknown stage %q", name)
	}
	s.checkKeys(refuse)
	refuse(*s.ResultBytes < 0 || *s.ResultBytes > resultMax, "result_bytes %d is outside the range 0-%d", *s.ResultBytes, resultMax)
	refuse(*s.DigestBytes < 0 || *s.DigestBytes > 64, "digest_bytes %d is outside the range 0-64", *s.DigestBytes)
	refuse(s.EventIDBytes < eventIDMin || s.EventIDBytes > 512, "event_id_bytes %d is outside the range %d-512", s.EventIDBytes, eventIDMin)
	refuse(s.HandlerTime < 0 || s.HandlerTime > time.Hour, "handler_time %v is outside the range 0-1h", s.HandlerTime)
	refuse(s.Lease != 0 && (s.Lease < time.Second || s.Lease > 24*time.Hour), "lease %v is outside the range 1s-24h", s.Lease)
	refuse(s.BacklogMax < 1 || s.BacklogMax > backlogMax, "backlog_max %d is outside the range 1-%d", s.BacklogMax, backlogMax)
	if s.Call == CallBatch {
		s.checkBatches(refuse)
		return
	}
	refuse(s.InFlightMax < 1 || s.InFlightMax > inFlightMax, "in_flight_max %d is outside the range 1-%d", s.InFlightMax, inFlightMax)
	refuse(s.Linger != 0 || s.BatchMax != 0 || s.Senders != 0, "linger, batch_max and senders apply only to call: batch")
}

func (s *Stream) checkBatches(refuse func(bool, string, ...any)) {
	refuse(s.InFlightMax != 0, "in_flight_max does not apply to call: batch; use senders and batch_max")
	refuse(s.BatchMax < 1 || s.BatchMax > batchMax, "batch_max %d is outside the range 1-%d", s.BatchMax, batchMax)
	refuse(s.Linger < time.Millisecond || s.Linger > time.Second, "linger %v is outside the range 1ms-1s", s.Linger)
	refuse(s.Senders < 1 || s.Senders > sendersMax, "senders %d is outside the range 1-%d", s.Senders, sendersMax)
	size := s.BatchMax * (*s.ResultBytes + s.EventIDBytes + itemBytes)
	refuse(s.Work == WorkComplete && size > requestMax, "a batch of %d completions can reach %d bytes, but the request limit is %d; lower batch_max",
		s.BatchMax, size, requestMax)
}

func (s *Stream) checkKeys(refuse func(bool, string, ...any)) {
	drawn := s.Keys == KeysUniform || s.Keys == KeysZipf
	refuse(s.Keys != KeysFresh && !drawn, "keys %q is not one of fresh, uniform, zipf", s.Keys)
	refuse(drawn && (s.Space < 1 || s.Space > spaceMax), "space %d is outside the range 1-%d", s.Space, spaceMax)
	refuse(!drawn && s.Space != 0, "space applies only to keys: uniform and zipf")
	refuse(s.Keys == KeysZipf && !(s.Exponent > 1 && s.Exponent <= 10), "exponent %v must be above 1 and at most 10", s.Exponent)
	refuse(s.Keys != KeysZipf && s.Exponent != 0, "exponent applies only to keys: zipf")
	refuse(!(s.Duplicates.Share >= 0 && s.Duplicates.Share < 1), "duplicates.share %v must be at least 0 and below 1", s.Duplicates.Share)
	refuse(drawn && s.Duplicates.Share != 0, "duplicates applies only to keys: fresh, because uniform and zipf keys already repeat")
	refuse(s.Duplicates.Share == 0 && s.Duplicates.Lag != 0, "duplicates.lag requires duplicates.share")
	refuse(s.Duplicates.Share != 0 && !within(s.Duplicates.Lag.Seconds(), 0.001, durationMax.Seconds()), "duplicates.lag %v is outside the range 1ms-7d", s.Duplicates.Lag)
}

func (s *Scenario) checkFaults(f *faults) {
	f.refuse(len(s.Faults) > faultsMax, "the scenario has more than %d faults", faultsMax)
	f.refuse(len(s.Faults) > 0 && s.Lab == nil, "faults require a lab section, so that the load test starts the servers itself")
	if lab := s.Lab; lab != nil {
		f.refuse(lab.Store != "embedded" && lab.Store != "postgresql", "lab: store %q is not one of embedded, postgresql", lab.Store)
		f.refuse(lab.Replicas < 1 || lab.Replicas > 8, "lab: replicas %d is outside the range 1-8", lab.Replicas)
		f.refuse(lab.Store == "embedded" && lab.Replicas > 1, "lab: the embedded store supports only one replica")
	}
	for i := range s.Faults {
		x := &s.Faults[i]
		known := []FaultKind{FaultKillReplica, FaultPauseReplica, FaultRestartDatabase, FaultSlowDisk}
		f.refuse(!slices.Contains(known, x.Kind), "fault %d: kind %q is not one of %v", i+1, x.Kind, known)
		f.refuse(x.At < 0 || x.For <= 0 || x.At > durationMax || x.For > durationMax, "fault %d: at must be within 0-7d, and for must be above 0 and at most 7d", i+1)
		f.refuse((x.Kind == FaultSlowDisk) != (x.Delay > 0) || x.Delay < 0 || x.Delay > time.Minute, "fault %d: slow_disk requires a delay of at most 1m, and other kinds take no delay", i+1)
		f.refuse(x.At+x.For >= s.SlowestPass(), "fault %d: it ends at %v, but the stages last only %v, so recovery could not be measured", i+1, x.At+x.For, s.SlowestPass())
		f.refuse(s.Lab != nil && (x.Replica < 0 || x.Replica >= s.Lab.Replicas), "fault %d: replica %d does not exist", i+1, x.Replica)
		f.refuse(s.Lab != nil && x.Kind == FaultRestartDatabase && s.Lab.Store == "embedded", "fault %d: restart_database requires store: postgresql", i+1)
	}
}

func (s *Scenario) checkThresholds(f *faults, streams map[string]bool) {
	for i := range s.Thresholds {
		t := &s.Thresholds[i]
		f.refuse(t.Stage != "" && !slices.Contains(s.stageNames(), t.Stage), "threshold %q: unknown stage %q", t.Text, t.Stage)
		f.refuse(t.Stream != "" && !streams[t.Stream], "threshold %q: unknown stream %q", t.Text, t.Stream)
		f.refuse(t.Metric == MetricRecovery && len(s.Faults) == 0, "threshold %q: recovery requires a fault", t.Text)
	}
}

// SlowestPass returns the total duration of the stages, assuming that each ramp runs all its steps.
func (s *Scenario) SlowestPass() time.Duration {
	var all time.Duration
	for i := range s.Stages {
		steps := 1
		if r := s.Stages[i].Ramp; r != nil {
			steps = r.Steps + 1 + r.Refines() // the failed step is retried once
		}
		all += s.Stages[i].For * time.Duration(steps)
	}
	return all
}

// Rates returns the rates of the ramp's steps, in geometric progression.
func (r *Ramp) Rates() []float64 {
	rates := make([]float64, r.Steps)
	for i := range rates {
		rates[i] = r.From * math.Pow(r.To/r.From, float64(i)/float64(r.Steps-1))
	}
	return rates
}

// Refines returns Refine, or its default if it is nil.
func (r *Ramp) Refines() int {
	if r.Refine == nil {
		return refineDefault
	}
	return *r.Refine
}
