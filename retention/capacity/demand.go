package capacity

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/retention/size"
	"github.com/warifu/warifu/retention/window"
)

// The values of Demand.Store.
const (
	StoreEmbedded    = "embedded"
	StorePostgreSQL  = "postgresql"
	StoreCockroachDB = "cockroachdb"
)

// Defaults of a Demand.
const (
	PeakFactorDefault = 3
	// UtilisationDefault is the target CPU utilisation at peak load, even while [Demand.Spare]
	// servers are down. Requests queue above 70 %, and deployments, sweeps and backlogs need
	// headroom.
	UtilisationDefault = 0.6
	SpareDefault       = 1
	VCPUsDefault       = 4
	// vCPUsMax is the largest server size in a plan.
	vCPUsMax = 512
)

// Demand is the workload to plan for. Zero values select the defaults. A default of "as measured"
// comes from the load test on which the plan is based.
type Demand struct {
	// Peak is the highest rate in claims per second, including duplicates. Required.
	Peak float64 `json:"peak"`
	// Clients is the number of client processes that share Peak. Each batches its own calls.
	// Default: every claim and every completion is a separate HTTP request.
	Clients int `json:"clients,omitempty"`
	// PeakFactor is peak ÷ average rate. Storage depends on the average. Default: 3.
	PeakFactor float64 `json:"peak_factor"`
	// Duplicates is the fraction of claims that are redeliveries. Default: as measured.
	Duplicates *float64 `json:"duplicates,omitempty"`
	// Retention is how long records are kept. Required.
	Retention time.Duration `json:"retention"`
	// SweepGrace is the minimum time from expiry to deletion. Default: claim.SweepGrace.
	SweepGrace time.Duration `json:"sweep_grace,omitempty"`
	// ResultBytes is the average result size. Default: as measured.
	ResultBytes *float64 `json:"result_bytes,omitempty"`
	// Store is one of the Store constants. Default: the load test's store.
	Store string `json:"store"`
	// RecordBytes is the size of a record. Default: as measured, or the store's published size.
	RecordBytes float64 `json:"record_bytes,omitempty"`
	// Copies is the replication factor. Default: 3 for CockroachDB, otherwise 1.
	Copies int `json:"copies,omitempty"`
	// Overhead multiplies disk use, to allow for uncompacted data. Default: size.OverheadDefault.
	Overhead float64 `json:"overhead,omitempty"`
	// FalsePositives is the Bloom filter's error rate. Default: size.FalsePositivesDefault.
	FalsePositives float64 `json:"false_positives,omitempty"`
	// VCPUsPerReplica is the size of a server. Default: 4.
	VCPUsPerReplica float64 `json:"vcpus_per_replica"`
	// Utilisation is the target CPU utilisation at peak. Default: 0.6.
	Utilisation float64 `json:"utilisation"`
	// Spare is how many servers may be down at peak. Default: 1, or 0 for the embedded store.
	Spare *int `json:"spare,omitempty"`
	// DatabaseCPU is the database's core-seconds per claim. Default: as measured.
	DatabaseCPU float64 `json:"database_cpu_s,omitempty"`
	// TripTime is the latency of a store call in production. Default: as measured.
	TripTime time.Duration `json:"trip_time,omitempty"`
	// VCPUsPerNode is the size of a database node. Default: 8.
	VCPUsPerNode int `json:"vcpus_per_node,omitempty"`
}

func (d Demand) withDefaults(m *Measurement) Demand {
	d.PeakFactor, d.Utilisation = cmp.Or(d.PeakFactor, PeakFactorDefault), cmp.Or(d.Utilisation, UtilisationDefault)
	d.VCPUsPerReplica = cmp.Or(d.VCPUsPerReplica, VCPUsDefault)
	if m != nil {
		d.Store = cmp.Or(d.Store, m.Store)
	}
	d.Store = cmp.Or(d.Store, StoreEmbedded)
	if d.Spare == nil {
		spare := SpareDefault
		if d.Store == StoreEmbedded {
			spare = 0
		}
		d.Spare = &spare
	}
	if d.Copies == 0 && d.Store == StoreCockroachDB {
		d.Copies = size.CockroachReplication
	}
	return d
}

func (d *Demand) check(m *Measurement) error {
	var errs []error
	// Each condition states the valid range, so NaN fails it.
	require := func(ok bool, setting, format string, args ...any) {
		if !ok {
			errs = append(errs, &size.SettingError{Setting: setting, Why: fmt.Sprintf(format, args...)})
		}
	}
	require(m != nil && len(m.Points) > 0 && len(m.Levels) > 0, "from", "missing; give a load test measurement")
	require(d.Peak >= 1 && d.Peak <= 1e8, "peak", "%v claims per second is not within 1-100,000,000", d.Peak)
	require(d.Clients >= 0 && d.Clients <= 1e6, "clients", "%d is not within 1-1,000,000", d.Clients)
	require(d.PeakFactor >= 1 && d.PeakFactor <= 1000, "peak_factor", "%v is not within 1-1000", d.PeakFactor)
	if d.Duplicates != nil {
		require(*d.Duplicates >= 0 && *d.Duplicates < 1, "duplicates",
			"%v is out of range; give a fraction that is at least 0 and below 1", *d.Duplicates)
	} else {
		require(m == nil || m.Duplicates >= 0 && m.Duplicates < 1, "duplicates",
			"the load test contained only duplicates; give the fraction that you expect")
	}
	require(slices.Contains([]string{StoreEmbedded, StorePostgreSQL, StoreCockroachDB}, d.Store), "store", "%q is not one of embedded, postgresql, cockroachdb", d.Store)
	require(d.VCPUsPerReplica >= 0.5 && d.VCPUsPerReplica <= vCPUsMax, "vcpus_per_replica", "%v is not within 0.5-%d",
		d.VCPUsPerReplica, vCPUsMax)
	require(d.Utilisation >= 0.05 && d.Utilisation <= 0.95, "utilisation", "%v is not within 0.05-0.95", d.Utilisation)
	require(*d.Spare >= 0 && *d.Spare <= 100, "spare", "%d is not within 0-100", *d.Spare)
	require(d.Store != StoreEmbedded || *d.Spare == 0, "spare", "the embedded store has one server, so the value must be 0")
	require(d.DatabaseCPU >= 0 && d.DatabaseCPU <= 1, "database_cpu", "%v µs per claim is not within 0-1,000,000", d.DatabaseCPU*1e6)
	require(d.TripTime >= 0 && d.TripTime <= time.Minute, "trip_time", "%s is not within 0-1m", window.Text(d.TripTime))
	errs = append(errs, d.checkStorage()...)
	return errors.Join(errs...)
}

// checkStorage validates the storage settings by calling size.Of with a dummy rate, so that their
// errors can be reported together with the others.
func (d *Demand) checkStorage() []error {
	record := size.Given(cmp.Or(d.RecordBytes, 1))
	result := 0.0
	if d.ResultBytes != nil {
		result = *d.ResultBytes
	}
	_, err := size.Of(size.Load{
		EventsPerSecond: 1e-6, Retention: d.Retention, SweepGrace: d.SweepGrace, Record: record, ResultBytes: result,
		Replication: d.Copies, Overhead: d.Overhead, FalsePositives: d.FalsePositives,
	})
	return renameSettings(err)
}

// renameSettings splits an error from package size or model, and translates its setting names to
// those of Demand.
func renameSettings(err error) []error {
	if err == nil {
		return nil
	}
	all := []error{err}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		all = joined.Unwrap()
	}
	names := map[string]string{"events_per_second": "peak", "replication": "copies", "trips_per_second": "peak", "cores": "peak", "bytes": "peak", "points": "from"}
	for i, one := range all {
		if s, ok := errors.AsType[*size.SettingError](one); ok {
			all[i] = &size.SettingError{Setting: cmp.Or(names[s.Setting], s.Setting), Why: s.Why}
		}
	}
	return all
}

func demandError(err error) error { return errors.Join(renameSettings(err)...) }
