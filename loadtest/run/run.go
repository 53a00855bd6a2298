// Package run carries out a scenario: it asks first whether all is well, makes the
// load stage by stage, looks at the server meanwhile, and judges what was found.
package run

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/warifu/warifu/internal/backoff"
	"github.com/warifu/warifu/loadtest/drive"
	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
	"github.com/warifu/warifu/loadtest/scrape"
)

// Config is a run. All is required unless it says otherwise.
type Config struct {
	Scenario *scenario.Scenario
	// Targets are the server as each tenant of the scenario sees it; "" is that of
	// streams without one.
	Targets map[string]*drive.Target
	URL     string
	// Seed of all draws.
	Seed uint64
	// RunID is 8 characters that no other run has. Process is which of Processes
	// this is: each makes its part of the load.
	RunID              string
	Process, Processes int
	// StartAt is asked, when all is ready, when the load begins, by Clock: several
	// processes begin together. A time that has passed fails. nil: at once.
	StartAt func(context.Context) (time.Time, error)
	// Scrape reads the server's metrics; nil: there are none.
	Scrape func(context.Context) (*scrape.Sample, error)
	// Metrics says where from.
	Metrics string
	// Rest is how long the server is watched before the load, with nothing to do; 0:
	// it is not.
	Rest time.Duration
	// Lab is the servers that the load test has started for itself; nil: they are
	// somebody else's. Store is what they keep claims in, where that is known.
	Lab   Lab
	Store string
	// CPU is the CPU time of this process, in seconds; nil: it is not known.
	CPU func() (float64, error)
	// Generator is what is said of this process in the report. An IdleRate of 0 is
	// measured before the load.
	Generator report.Generator
	// Force runs against consumers that are not labelled for load tests.
	Force bool
	// Observe is told every second how things stand; nil: nobody.
	Observe func(Progress)
	// Troubles makes the scenario's faults; nil where there are none.
	Troubles Troubles
	Clock    func() time.Time
}

// Lab says what the operating system knows of servers on this machine.
type Lab interface{ Spent() (LabCosts, error) }

// LabCosts are counted since the servers were started, which was Starts times: after
// another start the counters have begun anew.
type LabCosts struct {
	Starts      int
	DatabaseCPU float64 // seconds; 0: there is no database
	Written     float64 // bytes given to the disk, at most, by servers and database
}

// Troubles makes one fault and undoes it: it returns when it is over.
type Troubles interface {
	Make(ctx context.Context, f *scenario.Fault) error
}

// Progress is how things stand.
type Progress struct {
	Stage      string
	Step       int
	Interval   report.Interval
	Violations int64
	Usage      *report.Usage // the latest; nil: not known
	Left       time.Duration // of the stage
}

// ErrLate says that the others have begun without this process. End them, and name a
// later time to start.
var ErrLate = errors.New("this process would start later than the others")

// Bounds of a run.
const (
	// drainMax is how long answers are awaited after a stage.
	drainMax = 30 * time.Second
	// interruptedMax is the same for a run that somebody ended.
	interruptedMax = 5 * time.Second
	// rungTries is how often a ramp tries a rate before it goes no higher.
	rungTries = 2
	second    = time.Second
)

// Run is a scenario that is carried out.
type Run struct {
	config  Config
	began   time.Time
	streams []*drive.Stream
	report  *report.Report

	mu      sync.Mutex // of what follows
	at      place
	samples []report.Usage
	// answered is how many claims have been, as far as was counted.
	answered int64
}

// place is where in the scenario a run is.
type place struct {
	stage   string
	step    int
	ends    time.Duration
	offered float64
}

// New checks the configuration and asks nobody.
func New(c Config) (*Run, error) {
	if c.Scenario == nil || c.Clock == nil || c.URL == "" || len(c.RunID) != 8 || c.Processes < 1 || c.Process < 0 || c.Process >= c.Processes {
		return nil, errors.New("load test: the configuration needs a scenario, a clock, a server, an 8-character run ID and a valid process index")
	}
	for i := range c.Scenario.Streams {
		if name := c.Scenario.Streams[i].Tenant; c.Targets[name] == nil {
			return nil, fmt.Errorf("load test: no API key for tenant %q of stream %q", name, c.Scenario.Streams[i].Name)
		}
	}
	if c.Processes > 1 && drawn(c.Scenario) {
		return nil, errors.New("load test: uniform and zipf keys cannot be shared between processes; use fresh keys or one process")
	}
	if c.Processes > 1 && adaptive(c.Scenario) {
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

func drawn(s *scenario.Scenario) bool {
	return slices.ContainsFunc(s.Streams, func(st scenario.Stream) bool { return st.Keys != scenario.KeysFresh })
}

func adaptive(s *scenario.Scenario) bool {
	for i := range s.Stages {
		if s.Stages[i].Ramp != nil || s.Stages[i].OfKnee != 0 {
			return true
		}
	}
	return false
}

// Do carries the scenario out. A run that was interrupted has a report too. That of
// one process among several is a part, for report.Merge: its thresholds are not judged.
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
	r.report.Server.Rest = r.rest(ctx)
	if c.Generator.IdleRate == 0 {
		r.report.Generator.IdleRate = drive.IdleRate(&c.Scenario.Streams[0])
	}
	if err := r.awaitStart(ctx); err != nil {
		return nil, err
	}
	r.began = c.Clock()
	r.prepare()
	err := r.carryOut(ctx)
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

// awaitStart returns at the time that was agreed upon.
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

func (r *Run) prepare() {
	c := &r.config
	rng := rand.New(rand.NewPCG(c.Seed, uint64(c.Process))) //nolint:gosec // not negative
	for i := range c.Scenario.Streams {
		s := c.Scenario.Streams[i]
		r.streams = append(r.streams, drive.NewStream(&drive.StreamConfig{
			Stream: s, Target: c.Targets[s.Tenant], Seed: rng.Uint64(), Clock: r.clock, Found: r.found,
			Prefix: fmt.Sprintf("lt-%s-%02d-%02d-", c.RunID, c.Process, i),
		}))
	}
}

func (r *Run) found(v report.Violation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.report.Violations++
	if len(r.report.ViolationsFirst) < report.ViolationsKept {
		r.report.ViolationsFirst = append(r.report.ViolationsFirst, v)
	}
}
