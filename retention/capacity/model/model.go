// Package model fits performance models to load test results. They predict the cost per claim, the
// saturation rate (the knee), and the cores, connections and bytes needed at other rates. Each fit
// reports its error, or that the error is unknown. The package uses no clock or I/O.
//
// Fits use least squares, with 95 % intervals from Student's t. Connection pools follow J. Little,
// "A Proof for the Queuing Formula: L = λW", Operations Research 9(3), 1961.
package model

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/warifu/warifu/retention/size"
)

// Input limits. They are far beyond any real run, and keep results finite.
const (
	rateMax    = 1e9
	coresMax   = 1 << 16
	latencyMax = 24 * time.Hour
	pointsMax  = 100_000
	// positiveMin is the smallest nonzero rate or core count, so that quotients stay finite.
	positiveMin = 1e-6
)

// Point holds the measurements of one load test stage, or of a time window within one.
type Point struct {
	// Stage is a display name.
	Stage string `json:"stage,omitempty"`
	// Offered is the scheduled claims per second, and Rate the throughput achieved. Both are 0 for
	// an idle server.
	Offered float64 `json:"offered"`
	Rate    float64 `json:"rate"`
	// P50 and P99 are latencies measured from each claim's scheduled start.
	P50 time.Duration `json:"p50"`
	P99 time.Duration `json:"p99"`
	// ServerCPU and GeneratorCPU are cores in use, on average.
	ServerCPU    float64 `json:"server_cpu"`
	GeneratorCPU float64 `json:"generator_cpu,omitempty"`
	// Calls and Syncs are RPCs and disk syncs per second, or 0 if not measured.
	Calls float64 `json:"calls,omitempty"`
	Syncs float64 `json:"syncs,omitempty"`
	// DatabaseCPU is the database's cores in use, or 0 if not measured.
	DatabaseCPU float64 `json:"database_cpu,omitempty"`
	// Clients is the number of SDK clients that shared the load evenly, or 0 for any other load.
	Clients int `json:"clients,omitempty"`
	// Streams is true if clients were busy enough to move from plain HTTP to streams.
	Streams bool `json:"streams,omitempty"`
}

// CallsPerClaim returns the ratio of RPCs to claims, or 0 if either is unknown.
func (p *Point) CallsPerClaim() float64 {
	if p.Rate == 0 {
		return 0
	}
	return p.Calls / p.Rate
}

// Check validates points. Its error joins one *size.SettingError per invalid field, with a name
// such as points[2].rate.
func Check(points []Point) error {
	var errs settingErrors
	errs.require(len(points) <= pointsMax, "points", "found %d points; the limit is %d", len(points), pointsMax)
	if errs != nil {
		return errs.err()
	}
	for i := range points {
		points[i].check(&errs, fmt.Sprintf("points[%d].", i))
	}
	return errs.err()
}

func (p *Point) check(errs *settingErrors, at string) {
	for _, v := range []struct {
		name  string
		value float64
		most  float64
	}{
		{"offered", p.Offered, rateMax},
		{"rate", p.Rate, rateMax},
		{"server_cpu", p.ServerCPU, coresMax},
		{"generator_cpu", p.GeneratorCPU, coresMax},
		{"database_cpu", p.DatabaseCPU, coresMax},
		{"clients", float64(p.Clients), rateMax},
		{"calls", p.Calls, rateMax},
		{"syncs", p.Syncs, rateMax},
	} {
		errs.measured(at+v.name, v.value, v.most)
	}
	errs.require(p.P50 >= 0 && p.P50 <= latencyMax, at+"p50", "%v is not within 0-%v", p.P50, latencyMax)
	errs.require(p.P99 >= 0 && p.P99 <= latencyMax, at+"p99", "%v is not within 0-%v", p.P99, latencyMax)
	errs.require(p.P99 >= p.P50, at+"p99", "%v is less than p50, %v", p.P99, p.P50)
}

type settingErrors []error

func (e *settingErrors) require(ok bool, setting, format string, args ...any) {
	if !ok {
		*e = append(*e, &size.SettingError{Setting: setting, Why: fmt.Sprintf(format, args...)})
	}
}

// within checks an inclusive range, and rejects NaN.
func (e *settingErrors) within(setting string, v, least, most float64) {
	e.require(v >= least && v <= most, setting, "%v is not within %v-%v", v, least, most)
}

// measured accepts 0, or a value that is safe to divide by.
func (e *settingErrors) measured(setting string, v, most float64) {
	e.require(v == 0 || v >= positiveMin && v <= most, setting, "%v is neither 0 nor within %v-%v", v, positiveMin, most)
}

func (e *settingErrors) err() error { return errors.Join(*e...) }

func column(points []Point, of func(*Point) float64) []float64 {
	c := make([]float64, len(points))
	for i := range points {
		c[i] = of(&points[i])
	}
	return c
}

func distinct(values []float64) int {
	seen := map[float64]bool{}
	for _, v := range values {
		seen[v] = true
	}
	return len(seen)
}

func joinCheck(errs settingErrors, points []Point) error {
	if err := Check(points); err != nil {
		errs = append(errs, err)
	}
	return errs.err()
}

// ceil rounds up but ignores floating-point error, so 200 × 0.035 gives 7.
func ceil(n float64) float64 { return math.Ceil(n - 1e-9*math.Abs(n)) }
