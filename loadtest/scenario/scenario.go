// Package scenario is what a load test is to do: which traffic, in which
// stages, with which troubles, and what must hold of it. It reads and checks
// YAML and computes nothing of its own.
package scenario

import (
	"slices"
	"time"
)

// Scenario is one load test. Its YAML names are those of the fields, in snake
// case; loadtest/README.md lists all.
type Scenario struct {
	// Name is 1-64 characters of [a-z0-9-].
	Name string `yaml:"name" json:"name"`
	// Description is for people.
	Description string `yaml:"description,omitempty" json:"description,omitempty"`
	// Streams are kinds of traffic that run at the same time. At least one.
	Streams []Stream `yaml:"streams" json:"streams"`
	// Stages follow each other. At least one.
	Stages []Stage `yaml:"stages" json:"stages"`
	// Faults are troubles at given times. They need servers of the load test's own
	// (Lab), because nobody else's may be killed.
	Faults []Fault `yaml:"faults,omitempty" json:"faults,omitempty"`
	// Lab is which servers the load test starts for itself; nil: none.
	Lab *Lab `yaml:"lab,omitempty" json:"lab,omitempty"`
	// Thresholds must hold, or the run fails.
	Thresholds []Threshold `yaml:"thresholds,omitempty" json:"thresholds,omitempty"`
	// Knee says what counts as keeping up.
	Knee Knee `yaml:"knee,omitempty" json:"knee"`
}

// Call is how claims are sent.
type Call string

// The calls.
const (
	// CallSDK: Claim and Complete of the Go SDK, which gathers what is asked at the
	// same time into batches.
	CallSDK Call = "sdk"
	// CallDo: Do of the Go SDK, with a handler that takes HandlerTime. It keeps its
	// lease by heartbeats.
	CallDo Call = "do"
	// CallUnary: one RPC for one claim, nothing between.
	CallUnary Call = "unary"
	// CallBatch: BatchClaim with what has come due, at most BatchMax, nothing
	// between.
	CallBatch Call = "batch"
)

// Work is what becomes of a grant.
type Work string

// The works.
const (
	// WorkComplete: a grant is completed with a result of ResultBytes.
	WorkComplete Work = "complete"
	// WorkClaim: nothing follows; the lease is left to lapse.
	WorkClaim Work = "claim"
)

// Keys is how the events of arrivals are chosen.
type Keys string

// The distributions.
const (
	// KeysFresh: every arrival is an event that nobody has seen, but for the share
	// that Duplicates says.
	KeysFresh Keys = "fresh"
	// KeysUniform: any of Space events, all alike.
	KeysUniform Keys = "uniform"
	// KeysZipf: any of Space events, the n-th with a weight of 1/n^Exponent.
	KeysZipf Keys = "zipf"
)

// Arrivals is how arrivals are spaced.
type Arrivals string

// The spacings.
const (
	// ArrivalsPoisson: independent of each other, as from many senders.
	ArrivalsPoisson Arrivals = "poisson"
	// ArrivalsEven: one after the other, as a clock.
	ArrivalsEven Arrivals = "even"
)

// Stream is one kind of traffic.
type Stream struct {
	Name string `yaml:"name" json:"name"`
	// Tenant is whose traffic it is: the name of a key that was given. Empty: the
	// key of the command.
	Tenant string `yaml:"tenant,omitempty" json:"tenant,omitempty"`
	// Consumer is "loadtest" when empty.
	Consumer string `yaml:"consumer,omitempty" json:"consumer,omitempty"`
	Call     Call   `yaml:"call,omitempty" json:"call,omitempty"` // sdk
	Work     Work   `yaml:"work,omitempty" json:"work,omitempty"` // complete
	// Share is its part of a stage's rate, relative to the other streams'. 1.
	Share float64 `yaml:"share,omitempty" json:"share,omitempty"`
	// Rate is fixed, whatever the stages say: arrivals a second. Then it has no
	// share.
	Rate     float64  `yaml:"rate,omitempty" json:"rate,omitempty"`
	Arrivals Arrivals `yaml:"arrivals,omitempty" json:"arrivals,omitempty"` // poisson
	// Stages are the names of those in which it runs; all when empty.
	Stages []string `yaml:"stages,omitempty" json:"stages,omitempty"`

	Keys       Keys       `yaml:"keys,omitempty" json:"keys,omitempty"`         // fresh
	Space      int        `yaml:"space,omitempty" json:"space,omitempty"`       // uniform, zipf: 1-10,000,000
	Exponent   float64    `yaml:"exponent,omitempty" json:"exponent,omitempty"` // zipf: above 1, at most 10
	Duplicates Duplicates `yaml:"duplicates,omitempty" json:"duplicates"`

	// ResultBytes is the size of results. 64.
	ResultBytes *int `yaml:"result_bytes,omitempty" json:"result_bytes,omitempty" unit:"bytes"`
	// DigestBytes is the size of the digest of each event, 0 for none. 32.
	DigestBytes *int `yaml:"digest_bytes,omitempty" json:"digest_bytes,omitempty" unit:"bytes"`
	// EventIDBytes is the length of event IDs, 33-512. 40.
	EventIDBytes int `yaml:"event_id_bytes,omitempty" json:"event_id_bytes,omitempty" unit:"bytes"`
	// HandlerTime is how long work takes between grant and completion.
	HandlerTime time.Duration `yaml:"handler_time,omitempty" json:"handler_time,omitempty"`
	// Lease is what claims ask for; 0: the consumer's default.
	Lease time.Duration `yaml:"lease,omitempty" json:"lease,omitempty"`

	// InFlightMax is how many arrivals may be under way at once. 4,096.
	InFlightMax int `yaml:"in_flight_max,omitempty" json:"in_flight_max,omitempty"`
	// BacklogMax is how many may wait for that. Further ones are not started, and
	// counted. 1,000,000.
	BacklogMax int `yaml:"backlog_max,omitempty" json:"backlog_max,omitempty"`
	// BatchMax is the most claims of one RPC, for CallBatch. 256.
	BatchMax int `yaml:"batch_max,omitempty" json:"batch_max,omitempty"`
	// Linger is how long CallBatch gathers what comes due before it sends, which
	// its intended latency shows. 4 ms.
	Linger time.Duration `yaml:"linger,omitempty" json:"linger,omitempty"`
	// Senders is how many RPCs may be under way at once, for CallBatch. 4.
	Senders int `yaml:"senders,omitempty" json:"senders,omitempty"`
}

// Duplicates is how many arrivals are redeliveries of earlier ones.
type Duplicates struct {
	// Share of all arrivals, 0 up to below 1.
	Share float64 `yaml:"share,omitempty" json:"share,omitempty"`
	// Lag is how long after its event a redelivery comes at most, at any time
	// before. 1 s.
	Lag time.Duration `yaml:"lag,omitempty" json:"lag,omitempty"`
}

// Stage is a part of a run. Either Rate, or OfKnee, or RampFrom and RampTo.
type Stage struct {
	Name string        `yaml:"name" json:"name"`
	For  time.Duration `yaml:"for" json:"for"`
	// Rate is arrivals a second, of all streams with a share together.
	Rate float64 `yaml:"rate,omitempty" json:"rate,omitempty"`
	// OfKnee is the rate as a multiple of that at the knee, which an earlier ramp
	// has found.
	OfKnee float64 `yaml:"of_knee,omitempty" json:"of_knee,omitempty"`
	// Ramp goes up in steps, each as long as For, and ends at the first that did
	// not keep up.
	Ramp *Ramp `yaml:"ramp,omitempty" json:"ramp,omitempty"`
	// Settle: after it the run waits until the server is quiet, so that what it left
	// to be done is seen: on the disk, above all.
	Settle bool `yaml:"settle,omitempty" json:"settle,omitempty"`
	// WarmUp: nothing of it counts.
	WarmUp bool `yaml:"warm_up,omitempty" json:"warm_up,omitempty"`
}

// Ramp is rates one after the other.
type Ramp struct {
	From float64 `yaml:"from" json:"from"`
	To   float64 `yaml:"to" json:"to"`
	// Steps is how many, 2-100: equal factors apart.
	Steps int `yaml:"steps" json:"steps"`
	// Refine is how many more steps halve what lies between the last rate that was
	// kept up and the first that was not, 0-10. 3.
	Refine *int `yaml:"refine,omitempty" json:"refine,omitempty"`
}

// Knee is what counts as keeping up.
type Knee struct {
	// Achieved is the least share of arrivals that are answered. 0.95.
	Achieved float64 `yaml:"achieved,omitempty" json:"achieved,omitempty"`
	// P99 is the most that the 99th percentile of intended latency may be. 1 s.
	P99 time.Duration `yaml:"p99,omitempty" json:"p99,omitempty"`
}

// Lab is the servers that a load test starts for itself, on loopback, with data
// in a temporary folder, and stops at its end.
type Lab struct {
	// Store is embedded or postgresql. embedded.
	Store string `yaml:"store,omitempty" json:"store,omitempty"`
	// Replicas is how many servers share it: one where it is embedded. 1.
	Replicas int `yaml:"replicas,omitempty" json:"replicas,omitempty"`
}

// FaultKind is what a fault does.
type FaultKind string

// The faults.
const (
	// FaultKillReplica ends a server at once, as SIGKILL does, and starts it again.
	FaultKillReplica FaultKind = "kill_replica"
	// FaultPauseReplica stops a server, as SIGSTOP does, and lets it go on.
	FaultPauseReplica FaultKind = "pause_replica"
	// FaultRestartDatabase ends the database at once and starts it again.
	FaultRestartDatabase FaultKind = "restart_database"
	// FaultSlowDisk has every sync of the store take Delay longer.
	FaultSlowDisk FaultKind = "slow_disk"
)

// Fault is a trouble: it begins At after the first stage began, and is over For
// later.
type Fault struct {
	Kind FaultKind     `yaml:"kind" json:"kind"`
	At   time.Duration `yaml:"at" json:"at"`
	For  time.Duration `yaml:"for" json:"for"`
	// Replica is which server, from 0.
	Replica int `yaml:"replica,omitempty" json:"replica,omitempty"`
	// Delay is for FaultSlowDisk.
	Delay time.Duration `yaml:"delay,omitempty" json:"delay,omitempty"`
}

// RunsIn says whether a stream runs in a stage.
func (s *Stream) RunsIn(stage string) bool {
	return len(s.Stages) == 0 || slices.Contains(s.Stages, stage)
}
