// Package size estimates the key count, storage, Bloom filter size and sweep rate for a workload.
// It uses no clock or I/O.
//
//	keys         = events per second × (retention + sweep grace)
//	stored bytes = keys × (record bytes + result bytes) × replication × overhead
//	filter bits  = −keys × ln p / (ln 2)², where p is the false positive rate
//	hashes       = bits per key × ln 2
//	sweep rate   = 1.5 × events per second
//
// The filter applies to the embedded store. In front of a database, the filter holds only recent keys,
// within filter_memory.
//
// [Embedded] and [PostgreSQL] give the record sizes. A worker name adds its length to a record, and a
// trace ID adds 16 bytes. The embedded store also keeps log segments of 64 MiB each. This command
// measures both record sizes:
//
//	go test -run '^$' -bench BytesPerRecord -benchtime 1x ./retention/size/measure/
package size

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/warifu/warifu/retention/window"
	"github.com/warifu/warifu/storage/claim"
)

// Defaults of a Load.
const (
	// OverheadDefault allows for deleted and rewritten data that awaits compaction or vacuum. It is
	// a rule of thumb, not a measurement.
	OverheadDefault       = 1.5
	FalsePositivesDefault = 0.01
	// SweepBudget is the ratio of sweep rate to event rate that lets a delayed sweep catch up.
	SweepBudget = 1.5
)

// Bounds of a Load.
const (
	rateMax        = 1e9
	retentionMax   = 2 * claim.WindowMax
	recordBytesMax = 4 << 20
	replicationMax = 15
	overheadMax    = 100
	// exactMax bounds results: all integers up to here are exact in a float64 and
	// in JSON.
	exactMax = 1 << 53
)

// Load describes a workload and its store.
type Load struct {
	// EventsPerSecond excludes duplicates, which store nothing. Required.
	EventsPerSecond float64
	// Retention is how long records are kept. Required.
	Retention time.Duration
	// SweepGrace is the minimum time from expiry to deletion. Default: claim.SweepGrace.
	SweepGrace time.Duration
	// Record is the size of a record without its result. Required.
	Record Measured
	// ResultBytes is the average size of a stored result.
	ResultBytes float64
	// Replication is how many copies the store keeps. Default: 1.
	Replication int
	// Overhead multiplies the stored bytes and is at least 1. Default: OverheadDefault.
	Overhead float64
	// FalsePositives is the Bloom filter's false positive rate. Default: FalsePositivesDefault.
	FalsePositives float64
}

// Size is the estimate for a Load.
type Size struct {
	Load   Load // with defaults applied
	Keys   int64
	Bytes  int64 // including all replicas
	Filter Filter
	// SweptPerSecond is the steady-state expiry rate. SweepPerSecond is the deletion rate to plan
	// for.
	SweptPerSecond, SweepPerSecond float64
}

// SettingError reports a setting that is missing or out of range.
type SettingError struct {
	// Setting is the name in the API, such as events_per_second.
	Setting string
	Why     string
}

func (e *SettingError) Error() string { return e.Setting + ": " + e.Why }

// Of computes the estimate. Its error joins one *SettingError per problem.
func Of(l Load) (Size, error) {
	l = l.withDefaults()
	if err := l.validate(); err != nil {
		return Size{}, err
	}
	s := Size{Load: l, SweptPerSecond: l.EventsPerSecond, SweepPerSecond: SweepBudget * l.EventsPerSecond}
	var err error
	if s.Keys, err = Keys(l.EventsPerSecond, l.Retention, l.SweepGrace); err != nil {
		return Size{}, err
	}
	if s.Bytes, err = Bytes(s.Keys, l.Record.Bytes+l.ResultBytes, l.Replication, l.Overhead); err != nil {
		return Size{}, err
	}
	s.Filter = FilterOf(s.Keys, l.FalsePositives)
	return s, nil
}

func (l Load) withDefaults() Load {
	l.SweepGrace = cmp.Or(l.SweepGrace, claim.SweepGrace)
	l.Replication = cmp.Or(l.Replication, 1)
	l.Overhead = cmp.Or(l.Overhead, OverheadDefault)
	l.FalsePositives = cmp.Or(l.FalsePositives, FalsePositivesDefault)
	return l
}

func (l Load) validate() error {
	var errs []error
	// Each condition states the valid range, so NaN fails it.
	require := func(ok bool, setting, format string, args ...any) {
		if !ok {
			errs = append(errs, &SettingError{Setting: setting, Why: fmt.Sprintf(format, args...)})
		}
	}
	require(l.EventsPerSecond > 0 && l.EventsPerSecond <= rateMax, "events_per_second",
		"%v is not within the allowed range; give a value above 0 and at most %.0f", l.EventsPerSecond, rateMax)
	require(l.Retention > 0 && l.Retention <= retentionMax, "retention",
		"%s is not within the allowed range; give a value above 0 and at most %s", window.Text(l.Retention), window.Text(retentionMax))
	require(l.SweepGrace >= 0 && l.SweepGrace <= claim.WindowMax, "sweep_grace", "%s is not within 0-%s", window.Text(l.SweepGrace), window.Text(claim.WindowMax))
	require(l.Record.Bytes > 0 && l.Record.Bytes <= recordBytesMax, "record_bytes",
		"%v is not within the allowed range; give a value above 0 and at most %d, or choose a store", l.Record.Bytes, recordBytesMax)
	require(l.ResultBytes >= 0 && l.ResultBytes <= claim.ResultBytesMax, "result_bytes", "%v is not within 0-%d", l.ResultBytes, claim.ResultBytesMax)
	require(l.Replication >= 1 && l.Replication <= replicationMax, "replication", "%d is not within 1-%d", l.Replication, replicationMax)
	require(l.Overhead >= 1 && l.Overhead <= overheadMax, "overhead", "%v is not within 1-%d", l.Overhead, overheadMax)
	require(l.FalsePositives >= 1e-9 && l.FalsePositives <= 0.5, "false_positives", "%v is not between 1e-9 and 0.5", l.FalsePositives)
	return errors.Join(errs...)
}

// Keys returns the number of stored keys in the steady state.
func Keys(perSecond float64, retention, grace time.Duration) (int64, error) {
	return ceilExact("events_per_second", "keys", perSecond*(retention.Seconds()+grace.Seconds()))
}

// Bytes returns the storage for that many records, including all replicas.
func Bytes(keys int64, perRecord float64, replication int, overhead float64) (int64, error) {
	return ceilExact("record_bytes", "bytes", float64(keys)*perRecord*float64(replication)*overhead)
}

func ceilExact(setting, what string, n float64) (int64, error) {
	if !(n >= 0 && n <= exactMax) {
		return 0, &SettingError{Setting: setting, Why: fmt.Sprintf("results in more %s than can be counted exactly (the limit is %d)",
			what, int64(exactMax))}
	}
	return int64(math.Ceil(n)), nil
}

// Filter holds the dimensions of a Bloom filter.
type Filter struct {
	Bits   int64
	Bytes  int64
	Hashes int
}

// FilterOf returns the smallest filter for n keys and a false positive rate p. It has m =
// −n·ln(p)/(ln 2)² bits and (m/n)·ln 2 hash functions.
func FilterOf(keys int64, falsePositives float64) Filter {
	if keys <= 0 {
		return Filter{}
	}
	perKey := -math.Log(falsePositives) / (math.Ln2 * math.Ln2)
	bits := int64(math.Ceil(float64(keys) * perKey))
	return Filter{Bits: bits, Bytes: (bits + 7) / 8, Hashes: max(1, int(math.Round(perKey*math.Ln2)))}
}

// Backlog describes a period in which a queue fills faster than it drains.
type Backlog struct {
	InPerSecond, OutPerSecond float64
	For                       time.Duration
	// MessageBytes is the average message size. It is optional.
	MessageBytes float64
}

// Waiting returns the queue's size at the end of the period, or 0 if the consumers keep up.
func (b Backlog) Waiting() (messages, bytes int64, err error) {
	var errs []error
	for _, in := range []struct {
		setting string
		value   float64
		most    float64
	}{
		{"in_per_second", b.InPerSecond, rateMax}, {"out_per_second", b.OutPerSecond, rateMax},
		{"duration", b.For.Seconds(), claim.WindowMax.Seconds()}, {"message_bytes", b.MessageBytes, 1 << 30},
	} {
		if !(in.value >= 0 && in.value <= in.most) {
			errs = append(errs, &SettingError{Setting: in.setting, Why: fmt.Sprintf("%v is not within 0-%.0f", in.value, in.most)})
		}
	}
	if err := errors.Join(errs...); err != nil {
		return 0, 0, err
	}
	if messages, err = ceilExact("in_per_second", "messages", max(0, b.InPerSecond-b.OutPerSecond)*b.For.Seconds()); err != nil {
		return 0, 0, err
	}
	bytes, err = ceilExact("message_bytes", "bytes", float64(messages)*b.MessageBytes)
	return messages, bytes, err
}
