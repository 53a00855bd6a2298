// Package report defines the results of a load test, and reads, writes, merges and compares them.
//
// A run is a sequence of stages, in which a load generator sends one or more kinds of traffic
// (streams). An arrival is one scheduled claim. A ramp is a stage that raises the rate in steps to
// find the knee, the highest rate that the server sustains.
package report

import (
	"time"

	"github.com/warifu/warifu/loadtest/latency"
	"github.com/warifu/warifu/loadtest/scenario"
)

// Version is the version of the JSON format. It changes when older readers would misread a report.
const Version = 1

// Report holds the results of one run.
type Report struct {
	Version  int               `json:"version"`
	Scenario scenario.Scenario `json:"scenario"`
	// RunID is part of every event ID of the run. Seed reproduces the run's arrivals.
	RunID string `json:"run_id"`
	Seed  uint64 `json:"seed"`
	// Process is the index of the process that wrote this partial report, out of Processes. Both
	// are 0 in a complete report. See [Merge].
	Process   int `json:"process,omitempty"`
	Processes int `json:"processes,omitempty"`

	Began time.Time `json:"began"`
	Ended time.Time `json:"ended"`
	// Interrupted is true if the run was stopped before the end of its last stage.
	Interrupted bool `json:"interrupted,omitempty"`

	Generator Generator `json:"generator"`
	Server    Server    `json:"server"`

	Stages    []Stage    `json:"stages"`
	Intervals []Interval `json:"intervals"`
	Usage     []Usage    `json:"usage,omitempty"`
	Faults    []Fault    `json:"faults,omitempty"`
	// Settled has a sample for each stage that sets scenario.Stage.Settle, taken after the stage
	// once the server was idle. It shows the disk usage after compaction.
	Settled []Usage `json:"settled,omitempty"`
	// Knee is nil if the run measured no ramp.
	Knee *Knee `json:"knee,omitempty"`

	// Violations counts the guarantee violations. ViolationsFirst lists the earliest ones, at most
	// [ViolationsKept].
	Violations      int64       `json:"violations"`
	ViolationsFirst []Violation `json:"violations_first,omitempty"`

	Thresholds []Threshold `json:"thresholds,omitempty"`
}

// Generator describes the load generator's build and machine.
type Generator struct {
	Version    string `json:"version"`
	Commit     string `json:"commit,omitempty"`
	Go         string `json:"go"`
	OS         string `json:"os"`
	CPU        string `json:"cpu,omitempty"`
	Cores      int    `json:"cores"`
	GOMAXPROCS int    `json:"gomaxprocs"`
	Memory     int64  `json:"memory_bytes,omitempty"`
	Kernel     string `json:"kernel,omitempty"`
	// Processes is the number of generator processes.
	Processes int `json:"processes"`
	// Loopback is true if the generator and the server share a machine.
	Loopback bool `json:"loopback"`
	// IdleRate is how many arrivals per second one core can generate and record without sending
	// them. It is measured before the load starts.
	IdleRate float64 `json:"idle_rate"`
}

// Server describes the server under test.
type Server struct {
	URL     string `json:"url"`
	Version string `json:"version,omitempty"`
	Store   string `json:"store,omitempty"`
	// Metrics is the source of Report.Usage, or empty if no metrics were read.
	Metrics string `json:"metrics,omitempty"`
	Cores   int    `json:"cores,omitempty"`
	// Rest is the idle server's CPU use before the load, in cores, or nil if unknown.
	Rest *float64 `json:"rest_cores,omitempty"`
	Lab  bool     `json:"lab,omitempty"`
}

// Stage holds the results of one stage, or of one step of a ramp.
type Stage struct {
	// Name is the stage's name in the scenario. Step counts from 1 in a ramp and is 0 otherwise.
	Name   string `json:"name"`
	Step   int    `json:"step,omitempty"`
	WarmUp bool   `json:"warm_up,omitempty"`
	// From is the start time relative to the run. Seconds is how long arrivals were generated.
	From    time.Duration `json:"from"`
	Seconds float64       `json:"seconds"`
	// KeptUp is true if the stage met the criteria in [scenario.Knee].
	KeptUp  bool     `json:"kept_up"`
	Streams []Stream `json:"streams"`
	Costs   Costs    `json:"costs"`
}

// Stream holds the results of one stream in one stage.
type Stream struct {
	Name string `json:"name"`
	// Offered is the configured number of arrivals per second.
	Offered float64 `json:"offered"`
	Tally
	// Intended is the latency from the scheduled start to the response, including queueing in the
	// generator. Failed and unstarted arrivals count with the time that they waited.
	Intended latency.Histogram `json:"intended"`
	// Service is the latency from sending a claim to its response.
	Service latency.Histogram `json:"service"`
	// Completion is the latency from sending a completion to its response.
	Completion latency.Histogram `json:"completion"`
	// Late is the generator's own start delay, from an arrival's scheduled time until it was
	// queued.
	Late latency.Histogram `json:"late"`
}

// Tally counts arrivals by outcome.
type Tally struct {
	// Arrivals = Answered + Failed + Unstarted.
	Arrivals int64 `json:"arrivals"`
	// Answered counts the claims that got a decision. InTime counts the subset that got it before
	// the stage ended.
	Answered int64 `json:"answered"`
	InTime   int64 `json:"in_time"`
	Failed   int64 `json:"failed"`
	// Unstarted counts the arrivals that were never sent, because the backlog was full or the stage
	// ended.
	Unstarted int64 `json:"unstarted"`
	// Decisions counts responses by decision. Errors counts failed claims and failed completions by
	// code, so its sum can exceed Failed.
	Decisions map[string]int64 `json:"decisions,omitempty"`
	Errors    map[string]int64 `json:"errors,omitempty"`
	// Completed is how many completions were accepted.
	Completed int64 `json:"completed"`
	// Replays counts the stored results that the server returned for duplicates. The generator
	// checks them byte for byte.
	Replays int64 `json:"replays"`
	// Takeovers counts the grants that followed an expired lease.
	Takeovers int64 `json:"takeovers"`
	// InFlightMost is the peak number of arrivals in flight.
	InFlightMost int64 `json:"in_flight_most"`
}

// Costs holds the resources that a stage used. Unknown values are 0.
type Costs struct {
	// GeneratorCPU, ServerCPU and DatabaseCPU are CPU seconds. DatabaseCPU is known only if the
	// load test started the database.
	GeneratorCPU float64 `json:"generator_cpu_s"`
	ServerCPU    float64 `json:"server_cpu_s,omitempty"`
	DatabaseCPU  float64 `json:"database_cpu_s,omitempty"`
	// ServerCPUAfter is the CPU seconds of deferred work, such as compactions, from the end of the
	// stage until the server was idle. It is measured only for stages with the settle option.
	ServerCPUAfter float64 `json:"server_cpu_after_s,omitempty"`
	// Trips counts the server's store calls, and Items the items in those calls.
	Trips float64 `json:"store_trips,omitempty"`
	Items float64 `json:"store_items,omitempty"`
	// TripSeconds is the total duration of the store calls.
	TripSeconds float64 `json:"store_trip_s,omitempty"`
	// RPCs counts the requests that the server handled.
	RPCs float64 `json:"rpcs,omitempty"`
	// Written is an upper bound on the bytes that the servers and the database wrote to disk.
	Written float64 `json:"written_bytes,omitempty"`
	// NetworkIn and NetworkOut are the bytes received and sent in the server's network namespace.
	NetworkIn  float64 `json:"network_in_bytes,omitempty"`
	NetworkOut float64 `json:"network_out_bytes,omitempty"`
	// Skipped counts the store reads that the Bloom filter avoided, and Read the ones that it let
	// through.
	Skipped float64 `json:"filter_skipped,omitempty"`
	Read    float64 `json:"filter_passed,omitempty"`
}

// Interval is one second of a run, all streams together.
type Interval struct {
	At       time.Duration `json:"at"`
	Offered  float64       `json:"offered"`
	Arrivals int64         `json:"arrivals"`
	Answered int64         `json:"answered"`
	Failed   int64         `json:"failed"`
	// Unstarted counts dropped arrivals. Waiting is the generator's backlog at the end of the
	// interval.
	Unstarted   int64            `json:"unstarted"`
	Waiting     int64            `json:"waiting"`
	Decisions   map[string]int64 `json:"decisions,omitempty"`
	IntendedP50 time.Duration    `json:"intended_p50"`
	IntendedP99 time.Duration    `json:"intended_p99"`
	ServiceP50  time.Duration    `json:"service_p50"`
	ServiceP99  time.Duration    `json:"service_p99"`
}

// Usage is one sample of the server's metrics.
type Usage struct {
	At     time.Duration `json:"at"`
	CPU    float64       `json:"cpu_s"` // total since the server started
	Memory float64       `json:"memory_bytes"`
	Disk   float64       `json:"disk_bytes"`
	// Log is the write-ahead log's part of Disk. It does not grow with the number of records.
	Log         float64 `json:"log_bytes,omitempty"`
	Records     float64 `json:"records"`
	FilterBytes float64 `json:"filter_bytes"`
	Goroutines  float64 `json:"goroutines"`
	// RPCs, Trips and TripSeconds are as in [Costs], but are totals since the server started.
	RPCs        float64 `json:"rpcs"`
	Trips       float64 `json:"store_trips"`
	TripSeconds float64 `json:"store_trip_s"`
	// Answered is the generator's count of answered claims at this time.
	Answered int64 `json:"answered"`
}

// Fault records an injected fault.
type Fault struct {
	scenario.Fault
	Began time.Duration `json:"began"`
	Ended time.Duration `json:"ended"`
	// Recovered is the time from the end of the fault until the server kept up again, or nil if it
	// never did.
	Recovered *time.Duration `json:"recovered,omitempty"`
}

// Knee is the point of a ramp at which the server stopped keeping up.
type Knee struct {
	// Rate is the highest sustained rate, in responses per second.
	Rate float64 `json:"rate"`
	// Broke is the lowest offered rate at which the server did not keep up, or 0 if it always did.
	Broke float64 `json:"broke,omitempty"`
	// Why names the criterion that was missed at that rate.
	Why string `json:"why,omitempty"`
}

// Reached reports whether a step of the ramp failed. If none did, Rate is only a lower bound.
func (k *Knee) Reached() bool { return k.Broke > 0 }

// Violation describes a response that violated a guarantee.
type Violation struct {
	At      time.Duration `json:"at"`
	Stream  string        `json:"stream"`
	EventID string        `json:"event_id"`
	Rule    string        `json:"rule"`
	What    string        `json:"what"`
}

// Threshold is a scenario's threshold with the measured value and the outcome.
type Threshold struct {
	scenario.Threshold
	Value float64 `json:"value_found"`
	Held  bool    `json:"held"`
	// Why is set if the value could not be measured, and gives the reason.
	Why string `json:"why,omitempty"`
}
