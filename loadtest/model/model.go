// Package model forwards to retention/capacity/model, so that programs that import this path keep
// working.
//
// Deprecated: Use [github.com/warifu/warifu/retention/capacity/model].
package model

import (
	"time"

	"github.com/warifu/warifu/retention/capacity/model"
)

// Constants of retention/capacity/model.
const (
	AchievedDefault    = model.AchievedDefault
	BasisFull          = model.BasisFull
	BasisGathered      = model.BasisGathered
	BasisHeld          = model.BasisHeld
	BatchCalls         = model.BatchCalls
	BatchNone          = model.BatchNone
	BatchSyncs         = model.BatchSyncs
	GrowthSpread       = model.GrowthSpread
	HeadroomDefault    = model.HeadroomDefault
	P99Default         = model.P99Default
	SpreadDefault      = model.SpreadDefault
	UtilisationDefault = model.UtilisationDefault
)

// Assumption is [model.Assumption].
type Assumption = model.Assumption

// Basis is [model.Basis].
type Basis = model.Basis

// Batch is [model.Batch].
type Batch = model.Batch

// Cluster is [model.Cluster].
type Cluster = model.Cluster

// Cockroach is [model.Cockroach].
type Cockroach = model.Cockroach

// Cost is [model.Cost].
type Cost = model.Cost

// Gather is [model.Gather].
type Gather = model.Gather

// Growth is [model.Growth].
type Growth = model.Growth

// Knee is [model.Knee].
type Knee = model.Knee

// Line is [model.Line].
type Line = model.Line

// Load is [model.Load].
type Load = model.Load

// Peak is [model.Peak].
type Peak = model.Peak

// Point is [model.Point].
type Point = model.Point

// Pool is [model.Pool].
type Pool = model.Pool

// Prediction is [model.Prediction].
type Prediction = model.Prediction

// Rule is [model.Rule].
type Rule = model.Rule

// Sample is [model.Sample].
type Sample = model.Sample

// Stop is [model.Stop].
type Stop = model.Stop

// Stored is [model.Stored].
type Stored = model.Stored

// USL is [model.USL].
type USL = model.USL

// Check calls [model.Check].
func Check(points []Point) error {
	return model.Check(points)
}

// CockroachDB calls [model.CockroachDB].
func CockroachDB() Cockroach {
	return model.CockroachDB()
}

// FindKnee calls [model.FindKnee].
func FindKnee(points []Point, rule Rule) (Knee, error) {
	return model.FindKnee(points, rule)
}

// FitCost calls [model.FitCost].
func FitCost(points []Point, idle *float64, by Batch) (Cost, error) {
	return model.FitCost(points, idle, by)
}

// FitGrowth calls [model.FitGrowth].
func FitGrowth(samples []Sample) (Growth, error) {
	return model.FitGrowth(samples)
}

// FitUSL calls [model.FitUSL].
func FitUSL(loads []Load) (USL, error) {
	return model.FitUSL(loads)
}

// InFlight calls [model.InFlight].
func InFlight(perSecond float64, latency time.Duration) (float64, error) {
	return model.InFlight(perSecond, latency)
}

// Linear calls [model.Linear].
func Linear(points []Point) (Line, error) {
	return model.Linear(points)
}

// LinearFrom calls [model.LinearFrom].
func LinearFrom(idle float64, points []Point) (Line, error) {
	return model.LinearFrom(idle, points)
}

// LinearGenerator calls [model.LinearGenerator].
func LinearGenerator(points []Point) (Line, error) {
	return model.LinearGenerator(points)
}

// Predict calls [model.Predict].
func Predict(points []Point, a Assumption) (Prediction, error) {
	return model.Predict(points, a)
}

// QueueBound calls [model.QueueBound].
func QueueBound(perSecond float64, wait time.Duration) (int, error) {
	return model.QueueBound(perSecond, wait)
}

// Share calls [model.Share].
func Share(server, generator *Line, cores, utilisation float64) (Stop, bool) {
	return model.Share(server, generator, cores, utilisation)
}

// ThroughputAt calls [model.ThroughputAt].
func ThroughputAt(inFlight float64, latency time.Duration) (float64, error) {
	return model.ThroughputAt(inFlight, latency)
}
