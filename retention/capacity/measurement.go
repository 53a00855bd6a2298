package capacity

import (
	"slices"

	"github.com/warifu/warifu/retention/capacity/model"
)

// Measurement holds the load test results that a capacity plan needs. A load test runs in stages,
// each at a set rate of claims. A quantity of zero means that it was not measured.
type Measurement struct {
	// About names the scenario, build, machine and date.
	About string `json:"about"`
	Store string `json:"store,omitempty"`
	// Points are samples from the stages in which the server sustained the offered rate.
	Points []model.Point `json:"points"`
	// Levels has one entry per sustained stage, in order of increasing rate.
	Levels []Level `json:"levels"`
	// RateMost is the highest sustained rate.
	RateMost float64 `json:"rate_most"`
	// Rest is the CPU use of an idle server, in cores.
	Rest  *float64 `json:"rest_cores,omitempty"`
	Cores float64  `json:"cores,omitempty"`
	// Duplicates is the fraction of claims that stored nothing new, or the scenario's setting if no
	// decisions were recorded. ResultBytes is the size of a stored result.
	Duplicates  float64 `json:"duplicates"`
	ResultBytes float64 `json:"result_bytes"`
	Completes   bool    `json:"completes"`
	// MemoryMost is the server's peak memory, and Filter is the Bloom filter's part of it.
	MemoryMost float64 `json:"memory_bytes,omitempty"`
	Filter     float64 `json:"filter_bytes,omitempty"`
	// LogMost is the peak size of the write-ahead log, which does not grow with the record count.
	LogMost float64 `json:"log_bytes,omitempty"`
	// Growth models disk use by record count, excluding the write-ahead log.
	Growth      *model.Growth `json:"growth,omitempty"`
	RecordsMost float64       `json:"records_most,omitempty"`
	// ClaimsPerCallMax is the highest possible ratio of claims to RPCs, including completion RPCs.
	// With batches of 200, it is 100: one RPC makes 200 claims and a second completes them.
	ClaimsPerCallMax float64 `json:"claims_per_call_max,omitempty"`
	// CallsBounded is true if ClaimsPerCallMax comes from the load generator's batch limit.
	// Otherwise ClaimsPerCallMax is the measured ratio × GatherFactor.
	CallsBounded bool `json:"calls_bounded"`
	// Knee is the saturation rate: the highest rate sustained while the load test ramped up the
	// load in steps. It is 0 if the test had no ramp.
	Knee float64 `json:"knee,omitempty"`
	// KneeLowerBound is set if the server sustained every step of the ramp. Its true saturation
	// rate is then unknown, so plans do not treat Knee as a limit.
	KneeLowerBound bool `json:"knee_lower_bound"`
	// Doubts are caveats about the accuracy of this load test.
	Doubts []string `json:"doubts,omitempty"`
}

// ServerCost fits the server's CPU cost per claim and per call. It returns false if the load test
// counted no calls or no CPU time.
func (m *Measurement) ServerCost() (model.CallCost, bool) {
	return model.FitCallCost(m.Points, func(x *model.Point) float64 { return x.ServerCPU - m.idle() })
}

// DatabaseCost is like ServerCost, for the database.
func (m *Measurement) DatabaseCost() (model.CallCost, bool) {
	known := slices.DeleteFunc(slices.Clone(m.Points), func(x model.Point) bool { return x.DatabaseCPU == 0 })
	return model.FitCallCost(known, func(x *model.Point) float64 { return x.DatabaseCPU })
}

func (m *Measurement) idle() float64 {
	if m.Rest == nil {
		return 0
	}
	return *m.Rest
}

// reachedKnee returns the saturation rate, or 0 if the load test did not reach it.
func (m *Measurement) reachedKnee() float64 {
	if m.KneeLowerBound {
		return 0
	}
	return m.Knee
}

// warmRecords is about how many records fill the embedded store's memory tables and caches.
const warmRecords = 1e6

// cold reports whether the load test wrote too few records to fill an embedded store's memory
// tables and caches. Such a test understates both disk and memory use.
func (m *Measurement) cold() bool {
	return m.Store == StoreEmbedded && m.RecordsMost > 0 && m.RecordsMost < warmRecords
}

// GatherFactor is the assumed growth in batch size from the highest measured rate to saturation, if
// no batch limit is known.
const GatherFactor = 2
