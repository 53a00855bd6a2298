// Package capacity forwards to retention/capacity, so that programs that import this path keep
// working.
//
// Deprecated: Use [github.com/warifu/warifu/retention/capacity].
package capacity

import (
	"github.com/warifu/warifu/retention/capacity"
	"github.com/warifu/warifu/retention/capacity/model"
)

// Legend explains the Basis labels of a capacity plan. It keeps its old wording, because a
// constant's value is part of the API. Current plans print [capacity.Legend] instead.
const Legend = "Bases: measured – in the load test, at such a rate; given – by whoever asked; published – by the makers of what it is about; " +
	"rule – a rule of thumb or a default; extrapolated – beyond what was measured, or on another store."

// Constants of retention/capacity.
const (
	Extrapolated        = capacity.Extrapolated
	GatherFactor        = capacity.GatherFactor
	Given               = capacity.Given
	Measured            = capacity.Measured
	MeasurementBytesMax = capacity.MeasurementBytesMax
	PeakFactorDefault   = capacity.PeakFactorDefault
	Published           = capacity.Published
	Rule                = capacity.Rule
	SpareDefault        = capacity.SpareDefault
	StoreCockroachDB    = capacity.StoreCockroachDB
	StoreEmbedded       = capacity.StoreEmbedded
	StorePostgreSQL     = capacity.StorePostgreSQL
	UtilisationDefault  = capacity.UtilisationDefault
	VCPUsDefault        = capacity.VCPUsDefault
)

// ErrMeasurement is [capacity.ErrMeasurement].
var ErrMeasurement = capacity.ErrMeasurement

// Basis is [capacity.Basis].
type Basis = capacity.Basis

// Demand is [capacity.Demand].
type Demand = capacity.Demand

// Figure is [capacity.Figure].
type Figure = capacity.Figure

// Level is [capacity.Level].
type Level = capacity.Level

// Measurement is [capacity.Measurement].
type Measurement = capacity.Measurement

// Plan is [capacity.Plan].
type Plan = capacity.Plan

// Section is [capacity.Section].
type Section = capacity.Section

// Amount calls [capacity.Amount].
func Amount(v float64, unit string) string {
	return capacity.Amount(v, unit)
}

// Knee calls [capacity.Knee].
func Knee(m *Measurement, cores float64) (*model.Prediction, error) {
	return capacity.Knee(m, cores)
}

// Of calls [capacity.Of].
func Of(given Demand, m *Measurement) (*Plan, error) {
	return capacity.Of(given, m)
}

// ReadMeasurement calls [capacity.ReadMeasurement].
func ReadMeasurement(text []byte) (*Measurement, error) {
	return capacity.ReadMeasurement(text)
}

// Reference calls [capacity.Reference].
func Reference() *Measurement {
	return capacity.Reference()
}
