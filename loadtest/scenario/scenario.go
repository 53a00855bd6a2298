// Package scenario parses and validates the YAML that defines a load test: its traffic, stages,
// injected faults and thresholds. An arrival is one scheduled claim.
package scenario

import (
	"math"
	"slices"
	"time"
)

// Scenario defines one load test. loadtest/README.md documents the YAML format.
type Scenario struct {
	// Name is 1-64 characters of [a-z0-9-].
	Name string `yaml:"name" json:"name"`
	// Description is shown in the report.
	Description string `yaml:"description,omitempty" json:"description,omitempty"`
	// Streams are kinds of traffic that run concurrently. At least one is required.
	Streams []Stream `yaml:"streams" json:"streams"`
	// Stages run in sequence. At least one is required.
	Stages []Stage `yaml:"stages" json:"stages"`
	// Faults are injected at fixed times. They require the Lab field, because a load test may
	// disrupt only servers that it started.
	Faults []Fault `yaml:"faults,omitempty" json:"faults,omitempty"`
	// Lab, if set, makes the load test start its own servers.
	Lab *Lab `yaml:"lab,omitempty" json:"lab,omitempty"`
	// Thresholds must hold, or the run fails.
	Thresholds []Threshold `yaml:"thresholds,omitempty" json:"thresholds,omitempty"`
	Knee       Knee        `yaml:"knee,omitempty" json:"knee"`
}

// Call is how claims are sent.
type Call string

// Values of Call.
const (
	// CallSDK uses Claim and Complete of the Go SDK, which batches concurrent calls.
	CallSDK Call = "sdk"
	// CallDo uses Do of the Go SDK, which renews the lease while a handler runs for
	// Stream.HandlerTime.
	CallDo Call = "do"
	// CallUnary sends one RPC per claim, without the SDK.
	CallUnary Call = "unary"
	// CallBatch sends up to Stream.BatchMax claims per BatchClaim RPC, without the SDK.
	CallBatch Call = "batch"
)

// Work is the action that follows a grant.
type Work string

// Values of Work.
const (
	// WorkComplete completes the event with a result of size Stream.ResultBytes.
	WorkComplete Work = "complete"
	// WorkClaim only claims, and lets the lease expire.
	WorkClaim Work = "claim"
)

// Keys is the distribution from which each arrival's event is chosen.
type Keys string

// Values of Keys.
const (
	// KeysFresh uses a new event for each arrival, except for the fraction in Stream.Duplicates.
	KeysFresh Keys = "fresh"
	// KeysUniform picks from a fixed set of events (of size Stream.Space) with equal probability.
	KeysUniform Keys = "uniform"
	// KeysZipf picks from the same set, but gives the n-th event a weight of 1/n^Stream.Exponent.
	KeysZipf Keys = "zipf"
)

// Arrivals is how arrivals are spaced.
type Arrivals string

// Values of Arrivals.
const (
	// ArrivalsPoisson spaces arrivals randomly, as if they came from many independent senders.
	ArrivalsPoisson Arrivals = "poisson"
	// ArrivalsEven spaces arrivals at a fixed interval.
	ArrivalsEven Arrivals = "even"
)

// Stream is one kind of traffic.
type Stream struct {
	Name string `yaml:"name" json:"name"`
	// Tenant selects an API key that was passed with --key. If empty, the stream uses the command's
	// own key.
	Tenant string `yaml:"tenant,omitempty" json:"tenant,omitempty"`
	// Consumer is "loadtest" when empty.
	Consumer string `yaml:"consumer,omitempty" json:"consumer,omitempty"`
	Call     Call   `yaml:"call,omitempty" json:"call,omitempty"` // default: sdk
	Work     Work   `yaml:"work,omitempty" json:"work,omitempty"` // default: complete
	// Share is the stream's relative weight in a stage's rate. The default is 1.
	Share float64 `yaml:"share,omitempty" json:"share,omitempty"`
	// Rate is a fixed number of arrivals per second, independent of the stage's rate. It cannot be
	// combined with Share.
	Rate     float64  `yaml:"rate,omitempty" json:"rate,omitempty"`
	Arrivals Arrivals `yaml:"arrivals,omitempty" json:"arrivals,omitempty"` // default: poisson
	// Stages names the stages in which the stream runs. Empty means all.
	Stages []string `yaml:"stages,omitempty" json:"stages,omitempty"`

	Keys       Keys       `yaml:"keys,omitempty" json:"keys,omitempty"`         // default: fresh
	Space      int        `yaml:"space,omitempty" json:"space,omitempty"`       // number of events for uniform and zipf, 1-10,000,000
	Exponent   float64    `yaml:"exponent,omitempty" json:"exponent,omitempty"` // skew of zipf, above 1 and at most 10
	Duplicates Duplicates `yaml:"duplicates,omitempty" json:"duplicates"`

	// ResultBytes is the size of each result. The default is 64.
	ResultBytes *int `yaml:"result_bytes,omitempty" json:"result_bytes,omitempty" unit:"bytes"`
	// DigestBytes is the size of each event's digest, or 0 for none. The default is 32.
	DigestBytes *int `yaml:"digest_bytes,omitempty" json:"digest_bytes,omitempty" unit:"bytes"`
	// EventIDBytes is the length of event IDs, 33-512. The default is 40.
	EventIDBytes int `yaml:"event_id_bytes,omitempty" json:"event_id_bytes,omitempty" unit:"bytes"`
	// HandlerTime is how long work takes between grant and completion.
	HandlerTime time.Duration `yaml:"handler_time,omitempty" json:"handler_time,omitempty"`
	// Lease is the requested lease, or 0 for the consumer's default.
	Lease time.Duration `yaml:"lease,omitempty" json:"lease,omitempty"`

	// Clients spreads the arrivals at random over this many SDK clients, each with its own
	// connections, like separate processes. If it is 0, a tenant's streams share one client, which
	// uses only plain HTTP.
	Clients int `yaml:"clients,omitempty" json:"clients,omitempty"`
	// InFlightMax limits the arrivals in flight. The default is 4,096.
	InFlightMax int `yaml:"in_flight_max,omitempty" json:"in_flight_max,omitempty"`
	// BacklogMax limits the arrivals that wait to be sent. Further ones are dropped and count as
	// unstarted. The default is 1,000,000.
	BacklogMax int `yaml:"backlog_max,omitempty" json:"backlog_max,omitempty"`
	// BatchMax limits the claims per RPC with CallBatch. The default is 256.
	BatchMax int `yaml:"batch_max,omitempty" json:"batch_max,omitempty"`
	// Linger is how long CallBatch collects arrivals before it sends them. This wait counts toward
	// the latency measured from a claim's scheduled start. The default is 4 ms.
	Linger time.Duration `yaml:"linger,omitempty" json:"linger,omitempty"`
	// Senders limits the concurrent RPCs with CallBatch. The default is 4.
	Senders int `yaml:"senders,omitempty" json:"senders,omitempty"`
}

// Duplicates configures the redelivery of earlier events.
type Duplicates struct {
	// Share is the fraction of arrivals that are redeliveries. It must be below 1.
	Share float64 `yaml:"share,omitempty" json:"share,omitempty"`
	// Lag is the maximum time from an event's first arrival to a redelivery. The default is 1 s.
	Lag time.Duration `yaml:"lag,omitempty" json:"lag,omitempty"`
}

// Stage is one period of a run. It sets exactly one of Rate, OfKnee and Ramp, or none if all its
// streams have a fixed rate.
type Stage struct {
	Name string        `yaml:"name" json:"name"`
	For  time.Duration `yaml:"for" json:"for"`
	// Rate is the total arrivals per second of the streams that have a Share.
	Rate float64 `yaml:"rate,omitempty" json:"rate,omitempty"`
	// OfKnee sets the rate to a multiple of the highest rate that an earlier ramp sustained.
	OfKnee float64 `yaml:"of_knee,omitempty" json:"of_knee,omitempty"`
	// Ramp raises the rate in steps until the server does not keep up. The For field is then the
	// duration of each step.
	Ramp *Ramp `yaml:"ramp,omitempty" json:"ramp,omitempty"`
	// Settle waits after the stage until the server is idle, to measure deferred work and the disk
	// usage after compaction.
	Settle bool `yaml:"settle,omitempty" json:"settle,omitempty"`
	// WarmUp excludes the stage from the overall results. The report still lists it.
	WarmUp bool `yaml:"warm_up,omitempty" json:"warm_up,omitempty"`
}

// Ramp is a geometric sequence of rates, in arrivals per second.
type Ramp struct {
	From float64 `yaml:"from" json:"from"`
	To   float64 `yaml:"to" json:"to"`
	// Steps is the number of rates, 2-100.
	Steps int `yaml:"steps" json:"steps"`
	// Refine is the number of extra steps that bisect between the last sustained rate and the first
	// failed one, 0-10. The default is 3.
	Refine *int `yaml:"refine,omitempty" json:"refine,omitempty"`
}

// Knee holds the criteria for keeping up with the load. The knee is the highest rate that meets
// them.
type Knee struct {
	// Achieved is the minimum fraction of arrivals that are answered within the stage. The default
	// is 0.95.
	Achieved float64 `yaml:"achieved,omitempty" json:"achieved,omitempty"`
	// P99 limits the 99th percentile of the latency from a claim's scheduled start. The default is
	// 1 s.
	P99 time.Duration `yaml:"p99,omitempty" json:"p99,omitempty"`
}

// Lab configures dedicated servers that the load test starts and stops. They listen on loopback and
// use a temporary directory.
type Lab struct {
	// Store is "embedded" (the default) or "postgresql".
	Store string `yaml:"store,omitempty" json:"store,omitempty"`
	// Replicas is the number of servers. The default is 1, which is also the embedded store's
	// maximum.
	Replicas int `yaml:"replicas,omitempty" json:"replicas,omitempty"`
}

// FaultKind is the type of an injected fault.
type FaultKind string

// Values of FaultKind.
const (
	// FaultKillReplica kills a server with SIGKILL and then restarts it.
	FaultKillReplica FaultKind = "kill_replica"
	// FaultPauseReplica pauses a server with SIGSTOP and then resumes it.
	FaultPauseReplica FaultKind = "pause_replica"
	// FaultRestartDatabase kills the database and then restarts it.
	FaultRestartDatabase FaultKind = "restart_database"
	// FaultSlowDisk adds Delay to each of the store's syncs.
	FaultSlowDisk FaultKind = "slow_disk"
)

// Fault is a failure to inject. At is its start time relative to the first stage, and For is its
// duration.
type Fault struct {
	Kind FaultKind     `yaml:"kind" json:"kind"`
	At   time.Duration `yaml:"at" json:"at"`
	For  time.Duration `yaml:"for" json:"for"`
	// Replica is the index of the affected server, from 0.
	Replica int `yaml:"replica,omitempty" json:"replica,omitempty"`
	// Delay applies only to FaultSlowDisk.
	Delay time.Duration `yaml:"delay,omitempty" json:"delay,omitempty"`
}

// RunsIn reports whether the stream runs in the named stage.
func (s *Stream) RunsIn(stage string) bool {
	return len(s.Stages) == 0 || slices.Contains(s.Stages, stage)
}

// SlowestPass returns the total duration of the stages, assuming that each ramp runs all its steps.
func (s *Scenario) SlowestPass() time.Duration {
	var all time.Duration
	for i := range s.Stages {
		steps := 1
		if r := s.Stages[i].Ramp; r != nil {
			steps = r.Steps + 1 + r.Refines() // allow for one retry of a failed step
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
