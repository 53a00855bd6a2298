// Package model says what one load test tells about the next: what a claim
// costs, where throughput bends, how many cores, connections and bytes another
// rate takes. It is arithmetic alone: no clock, no I/O. Every answer says how far
// it can be trusted: by its residuals, or by saying that there are none.
//
// Sources: N. Gunther, "Guerrilla Capacity Planning", Springer 2007 (Universal
// Scalability Law); J. Little, "A Proof for the Queuing Formula: L = λW",
// Operations Research 9(3), 1961. Fits are ordinary least squares; intervals are
// of 95 % by Student's t.
package model

import (
	"errors"
	"fmt"
	"time"

	"github.com/warifu/warifu/retention/size"
)

// Bounds of what is measured. They are far beyond any run, and keep results
// finite.
const (
	rateMax    = 1e9
	coresMax   = 1 << 16
	latencyMax = 24 * time.Hour
	pointsMax  = 100_000
	// positiveMin is the smallest rate or number of cores that is not 0: one in eleven
	// days. Quotients stay finite with it.
	positiveMin = 1e-6
)

// Point is one stage of a run, or one window of a stage.
type Point struct {
	// Stage is for people.
	Stage string `json:"stage,omitempty"`
	// Offered is claims a second that were to start, and Rate those that were
	// answered. 0: nothing ran but the server.
	Offered float64 `json:"offered"`
	Rate    float64 `json:"rate"`
	// P50 and P99 are of intended latency: from when a claim was to start.
	P50 time.Duration `json:"p50"`
	P99 time.Duration `json:"p99"`
	// ServerCPU and GeneratorCPU are cores in use, on average.
	ServerCPU    float64 `json:"server_cpu"`
	GeneratorCPU float64 `json:"generator_cpu,omitempty"`
	// Calls is RPCs a second that carried the claims, and Syncs how often a second
	// the store waited for its disk. 0: not measured.
	Calls float64 `json:"calls,omitempty"`
	Syncs float64 `json:"syncs,omitempty"`
}

// Check reports all that is wrong with points. Every error in it is a
// *size.SettingError and names what it is about: points[2].rate.
func Check(points []Point) error {
	var f settingErrors
	f.require(len(points) <= pointsMax, "points", "found %d points; the limit is %d", len(points), pointsMax)
	if f != nil {
		return f.err()
	}
	for i := range points {
		points[i].check(&f, fmt.Sprintf("points[%d].", i))
	}
	return f.err()
}

func (p *Point) check(f *settingErrors, at string) {
	for _, v := range []struct {
		name  string
		value float64
		most  float64
	}{
		{"offered", p.Offered, rateMax},
		{"rate", p.Rate, rateMax},
		{"server_cpu", p.ServerCPU, coresMax},
		{"generator_cpu", p.GeneratorCPU, coresMax},
		{"calls", p.Calls, rateMax},
		{"syncs", p.Syncs, rateMax},
	} {
		f.measured(at+v.name, v.value, v.most)
	}
	f.require(p.P50 >= 0 && p.P50 <= latencyMax, at+"p50", "%v is not within 0-%v", p.P50, latencyMax)
	f.require(p.P99 >= 0 && p.P99 <= latencyMax, at+"p99", "%v is not within 0-%v", p.P99, latencyMax)
	f.require(p.P99 >= p.P50, at+"p99", "%v is less than p50, %v", p.P99, p.P50)
}

// settingErrors gathers what is wrong with settings, so that all of it is said at once.
type settingErrors []error

func (f *settingErrors) require(ok bool, setting, format string, args ...any) {
	if !ok {
		*f = append(*f, &size.SettingError{Setting: setting, Why: fmt.Sprintf(format, args...)})
	}
}

// within refuses NaN too, which is on neither side of anything.
func (f *settingErrors) within(setting string, v, least, most float64) {
	f.require(v >= least && v <= most, setting, "%v is not within %v-%v", v, least, most)
}

// measured is 0, or something that can be divided by.
func (f *settingErrors) measured(setting string, v, most float64) {
	f.require(v == 0 || v >= positiveMin && v <= most, setting, "%v is neither 0 nor within %v-%v", v, positiveMin, most)
}

func (f *settingErrors) err() error { return errors.Join(*f...) }

// column is one number of each point.
func column(points []Point, of func(*Point) float64) []float64 {
	c := make([]float64, len(points))
	for i := range points {
		c[i] = of(&points[i])
	}
	return c
}

// distinct is how many different values there are.
func distinct(values []float64) int {
	seen := map[float64]bool{}
	for _, v := range values {
		seen[v] = true
	}
	return len(seen)
}
