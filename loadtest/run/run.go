// Package run executes a load test scenario. It checks the setup, generates the load stage by
// stage, samples the server's metrics and evaluates the thresholds.
package run

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/warifu/warifu/loadtest/drive"
	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
	"github.com/warifu/warifu/loadtest/scrape"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// Config configures a run. Scenario, Targets, URL, RunID, Processes and Clock are required.
type Config struct {
	Scenario *scenario.Scenario
	// Targets maps each tenant name in the scenario to its clients. Request streams that name no
	// tenant use Targets[""].
	Targets map[string]*drive.Target
	URL     string
	// Seed determines the arrival times and the choice of events.
	Seed uint64
	// RunID is a unique ID of 8 characters. Processes is the number of generator processes that
	// share the load evenly, and Process is the index of this one.
	RunID              string
	Process, Processes int
	// StartAt, if set, is called after setup and returns the time at which all processes start the
	// load. A time in the past fails the run with [ErrLate].
	StartAt func(context.Context) (time.Time, error)
	// Scrape, if set, reads the server's metrics.
	Scrape func(context.Context) (*scrape.Sample, error)
	// Metrics names the source of the metrics in the report.
	Metrics string
	// Rest is how long to measure the idle server's CPU use before the load. Zero skips that
	// measurement.
	Rest time.Duration
	// Lab is set if the load test started the servers itself. Store is their kind of store, if
	// known.
	Lab   Lab
	Store string
	// CPU, if set, returns the CPU seconds that this process has used.
	CPU func() (float64, error)
	// Generator describes this process in the report. If its IdleRate is 0, Do measures it.
	Generator report.Generator
	// Force runs against consumers that are not labelled for load tests.
	Force bool
	// Observe, if set, receives the progress every second.
	Observe func(Progress)
	// Troubles injects the scenario's faults. It is required if there are any.
	Troubles Troubles
	Clock    func() time.Time
}

// Lab reports the resource use of the servers that the load test started.
type Lab interface{ Spent() (LabCosts, error) }

// LabCosts holds cumulative resource use. Starts counts process starts. A restart resets the
// counters, so two values are comparable only if their Starts are equal.
type LabCosts struct {
	Starts      int
	DatabaseCPU float64 // seconds, or 0 without a database
	Written     float64 // upper bound on the bytes that servers and database wrote to disk
}

// Troubles injects faults. Make injects f and returns after it has undone it.
type Troubles interface {
	Make(ctx context.Context, f *scenario.Fault) error
}

// Progress is the current state of a run.
type Progress struct {
	Stage      string
	Step       int
	Interval   report.Interval
	Violations int64
	Usage      *report.Usage // latest server metrics, or nil
	Left       time.Duration // time remaining in the stage
}

// ErrLate means that the common start time passed before this process was ready. Stop the other
// processes and retry with a later time.
var ErrLate = errors.New("this process would start later than the others")

const (
	// drainMax is how long to wait for responses after a stage.
	drainMax = 30 * time.Second
	// interruptedDrainMax replaces drainMax when the run is interrupted.
	interruptedDrainMax = 5 * time.Second
	// A ramp raises the load step by step. It stops rising once the server has failed to keep up
	// with one rate rampStepTries times.
	rampStepTries  = 2
	reportInterval = time.Second
)

// Run is one execution of a scenario.
type Run struct {
	config  Config
	began   time.Time
	streams []*drive.Stream
	report  *report.Report

	mu      sync.Mutex // guards the fields below, and the report's Intervals, Faults, Server and violations
	current stageState
	samples []report.Usage
	// answered counts the responses in all finished intervals.
	answered int64
}

// stageState describes the stage or ramp step that is running.
type stageState struct {
	stage   string
	step    int
	ends    time.Duration
	offered float64
}

// New validates the configuration. It sends no request.
func New(c Config) (*Run, error) {
	if c.Scenario == nil || c.Clock == nil || c.URL == "" || len(c.RunID) != 8 || c.Processes < 1 || c.Process < 0 || c.Process >= c.Processes {
		return nil, errors.New("load test: the configuration needs a scenario, a clock, a server, an 8-character run ID and a valid process index")
	}
	for i := range c.Scenario.Streams {
		s := &c.Scenario.Streams[i]
		if c.Targets[s.Tenant] == nil {
			return nil, fmt.Errorf("load test: no API key for tenant %q of stream %q", s.Tenant, s.Name)
		}
		if err := c.Targets[s.Tenant].EnsureClients(s.Clients); err != nil {
			return nil, err
		}
	}
	if c.Processes > 1 && hasSharedKeys(c.Scenario) {
		return nil, errors.New("load test: uniform and zipf keys cannot be shared between processes; use fresh keys or one process")
	}
	if c.Processes > 1 && hasRamp(c.Scenario) {
		return nil, errors.New("load test: a ramp cannot be split between processes; use fixed rates or one process")
	}
	if len(c.Scenario.Faults) > 0 && c.Troubles == nil {
		return nil, errors.New("load test: a scenario with faults needs a lab section")
	}
	if c.Observe == nil {
		c.Observe = func(Progress) {}
	}
	return &Run{config: c}, nil
}

func hasSharedKeys(s *scenario.Scenario) bool {
	return slices.ContainsFunc(s.Streams, func(st scenario.Stream) bool { return st.Keys != scenario.KeysFresh })
}

func hasRamp(s *scenario.Scenario) bool {
	return slices.ContainsFunc(s.Stages, func(st scenario.Stage) bool { return st.Ramp != nil || st.OfKnee != 0 })
}

// Do runs the scenario and returns its report, even if the load is interrupted. With several
// processes, the report is partial: combine the parts with [report.Merge] and then call [Judge].
func (r *Run) Do(ctx context.Context) (*report.Report, error) {
	if err := r.Preflight(ctx); err != nil {
		return nil, err
	}
	c := &r.config
	r.report = &report.Report{
		Version: report.Version, Scenario: *c.Scenario, RunID: c.RunID, Seed: c.Seed, Generator: c.Generator,
		Server: report.Server{URL: c.URL, Metrics: c.Metrics, Store: c.Store, Lab: c.Lab != nil},
	}
	if c.Processes > 1 {
		r.report.Process, r.report.Processes = c.Process, c.Processes
	}
	r.began = c.Clock()
	r.report.Began = r.began
	r.report.Server.Rest = r.measureIdleCPU(ctx)
	if c.Generator.IdleRate == 0 {
		r.report.Generator.IdleRate = drive.IdleRate(&c.Scenario.Streams[0])
	}
	if err := r.awaitStart(ctx); err != nil {
		return nil, err
	}
	r.began = c.Clock()
	r.createStreams()
	err := r.runStages(ctx)
	for _, s := range r.streams {
		s.Finish()
	}
	r.report.Ended = c.Clock()
	r.report.Usage = r.samples
	r.report.Interrupted = ctx.Err() != nil
	if c.Processes == 1 {
		Judge(r.report)
	}
	return r.report, err
}

func (r *Run) awaitStart(ctx context.Context) error {
	c := &r.config
	if c.StartAt == nil {
		return nil
	}
	at, err := c.StartAt(ctx)
	if err != nil {
		return fmt.Errorf("load test: get the start time: %w", err)
	}
	left := at.Sub(c.Clock())
	if left < 0 {
		return fmt.Errorf("load test: the start time passed %v before setup finished; choose a later --start-at: %w", -left, ErrLate)
	}
	if err := backoff.Sleep(ctx, left); err != nil {
		return fmt.Errorf("load test: wait for the start time: %w", err)
	}
	r.report.Began = c.Clock()
	return nil
}

func (r *Run) clock() time.Duration { return r.config.Clock().Sub(r.began) }

func (r *Run) createStreams() {
	c := &r.config
	rng := rand.New(rand.NewPCG(c.Seed, uint64(c.Process))) //nolint:gosec // not negative
	for i := range c.Scenario.Streams {
		s := c.Scenario.Streams[i]
		r.streams = append(r.streams, drive.NewStream(&drive.StreamConfig{
			Stream: s, Target: c.Targets[s.Tenant], Seed: rng.Uint64(), Clock: r.clock, Found: r.recordViolation,
			Prefix: fmt.Sprintf("lt-%s-%02d-%02d-", c.RunID, c.Process, i),
		}))
	}
}

func (r *Run) recordViolation(v report.Violation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.report.Violations++
	if len(r.report.ViolationsFirst) < report.ViolationsKept {
		r.report.ViolationsFirst = append(r.report.ViolationsFirst, v)
	}
}
