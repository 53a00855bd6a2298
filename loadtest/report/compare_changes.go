package report

import (
	"fmt"
	"reflect"
	"time"
)

// p99SamplesMin is the number of responses below which the 99th percentile is unreliable.
const p99SamplesMin = 2000

// stageSummary holds the values by which load test stages are compared. Zero means unknown, except
// for the fractions of failed and unsent claims.
type stageSummary struct {
	all                               Stream
	achieved                          float64
	serverCPU, generatorCPU           float64
	intended50, intended99            time.Duration
	service99                         time.Duration
	failedFraction, unstartedFraction float64
}

func (s *Stage) summary() stageSummary {
	sum := stageSummary{all: s.All(), achieved: s.Achieved()}
	sum.serverCPU, _ = s.Price(s.Costs.ServerCPU)
	sum.generatorCPU, _ = s.Price(s.Costs.GeneratorCPU)
	sum.intended50, sum.intended99 = sum.all.Intended.Quantile(0.5), sum.all.Intended.Quantile(0.99)
	sum.service99 = sum.all.Service.Quantile(0.99)
	if sum.all.Arrivals > 0 {
		sum.failedFraction = float64(sum.all.Failed) / float64(sum.all.Arrivals)
		sum.unstartedFraction = float64(sum.all.Unstarted) / float64(sum.all.Arrivals)
	}
	return sum
}

func stageChange(a, b *Stage, tolerance float64) StageChange {
	x, y := a.summary(), b.summary()
	lower := func(q Quantity, x, y float64) Change { return change(q, x, y, false, tolerance) }
	achieved := change(QuantityAchieved, x.achieved, y.achieved, true, tolerance)
	ratesDiffer := a.Offered() != b.Offered() && trend(a.Offered(), b.Offered(), true, tolerance) != TrendSame
	if x, y := a.Offered(), b.Offered(); ratesDiffer {
		achieved.Noise = fmt.Sprintf("offered rates differ: %s/s and %s/s", Number(x), Number(y))
	}
	intended99 := lower(QuantityIntendedP99, x.intended99.Seconds(), y.intended99.Seconds())
	service99 := lower(QuantityServiceP99, x.service99.Seconds(), y.service99.Seconds())
	if n := min(x.all.Answered, y.all.Answered); n < p99SamplesMin {
		intended99.Noise = fmt.Sprintf("only %d responses", n)
		service99.Noise = intended99.Noise
	}
	return StageChange{Name: b.Name, Step: b.Step, WarmUp: a.WarmUp || b.WarmUp, Apart: ratesDiffer, Changes: []Change{
		achieved,
		lower(QuantityIntendedP50, x.intended50.Seconds(), y.intended50.Seconds()),
		intended99,
		service99,
		lower(QuantityServerCPU, x.serverCPU, y.serverCPU),
		lower(QuantityGeneratorCPU, x.generatorCPU, y.generatorCPU),
		fractionChange(QuantityErrors, x.failedFraction, y.failedFraction),
		fractionChange(QuantityUnstarted, x.unstartedFraction, y.unstartedFraction),
	}}
}

// change compares two values of a quantity for which 0 means unknown.
func change(q Quantity, a, b float64, higherIsBetter bool, tolerance float64) Change {
	c := Change{Quantity: q, A: a, B: b, Trend: trend(a, b, higherIsBetter, tolerance)}
	if a > 0 && b > 0 {
		ratio := b / a
		c.Ratio = &ratio
	}
	return c
}

// kneeChange compares two runs' highest sustainable rates (knees). If a run never overloaded the
// server, its knee is only a lower bound. The trend is then unknown, unless that bound exceeds the
// other run's measured knee.
func kneeChange(a, b *Knee, tolerance float64) *Change {
	c := change(QuantityKnee, a.Rate, b.Rate, true, tolerance)
	if a.Reached() && b.Reached() {
		return &c
	}
	c.ALowerBound, c.BLowerBound, c.Ratio = !a.Reached(), !b.Reached(), nil
	c.Noise = "≥ marks a lower bound: that ramp did not reach the knee"
	if proven := c.Trend == TrendBetter && a.Reached() || c.Trend == TrendWorse && b.Reached(); !proven {
		c.Trend = TrendUnknown
	}
	return &c
}

func trend(a, b float64, higherIsBetter bool, tolerance float64) Trend {
	switch {
	case a <= 0 || b <= 0:
		return TrendUnknown
	case b > a*(1+tolerance):
		return better(higherIsBetter)
	case b < a*(1-tolerance):
		return better(!higherIsBetter)
	}
	return TrendSame
}

func better(yes bool) Trend {
	if yes {
		return TrendBetter
	}
	return TrendWorse
}

// fractionChangeMin is the smallest significant change in the fraction of claims that failed or
// were never sent. Fractions are compared by difference, because their ratio is unstable near 0.
const fractionChangeMin = 0.001

func fractionChange(q Quantity, a, b float64) Change {
	c := Change{Quantity: q, A: a, B: b, Trend: TrendSame}
	if a > 0 && b > 0 {
		ratio := b / a
		c.Ratio = &ratio
	}
	switch {
	case b-a >= fractionChangeMin:
		c.Trend = TrendWorse
	case a-b >= fractionChangeMin:
		c.Trend = TrendBetter
	}
	return c
}

// differences lists the ways in which the setups of two runs differ.
func differences(a, b *Report) []string {
	var all []string
	compare := func(what string, x, y any) {
		if !reflect.DeepEqual(x, y) {
			all = append(all, fmt.Sprintf("%s: %v and %v", what, x, y))
		}
	}
	compare("scenario", a.Scenario.Name, b.Scenario.Name)
	described := b.Scenario
	described.Description = a.Scenario.Description // ignore the description, which does not affect the load
	if a.Scenario.Name == b.Scenario.Name && !reflect.DeepEqual(a.Scenario, described) {
		all = append(all, "the scenarios have the same name but different contents")
	}
	compare("server version", a.Server.Version, b.Server.Version)
	compare("server store", a.Server.Store, b.Server.Store)
	compare("server cores", a.Server.Cores, b.Server.Cores)
	x, y := &a.Generator, &b.Generator
	compare("generator version", x.Version, y.Version)
	compare("commit", x.Commit, y.Commit)
	compare("Go", x.Go, y.Go)
	compare("machine", [3]any{x.OS, x.CPU, x.Kernel}, [3]any{y.OS, y.CPU, y.Kernel})
	compare("cores", x.Cores, y.Cores)
	compare("GOMAXPROCS", x.GOMAXPROCS, y.GOMAXPROCS)
	compare("processes", x.Processes, y.Processes)
	compare("generator and server on one machine", x.Loopback, y.Loopback)
	compare("interrupted", a.Interrupted, b.Interrupted)
	compare("generator headroom", a.Headroom().Verdict, b.Headroom().Verdict)
	return all
}

func thresholdChanges(a, b *Report) []ThresholdChange {
	var all []ThresholdChange
	at := map[string]int{}
	entry := func(text string) *ThresholdChange {
		if _, known := at[text]; !known {
			at[text] = len(all)
			all = append(all, ThresholdChange{Text: text})
		}
		return &all[at[text]]
	}
	for i := range a.Thresholds {
		entry(a.Thresholds[i].Text).A = &a.Thresholds[i].Held
	}
	for i := range b.Thresholds {
		entry(b.Thresholds[i].Text).B = &b.Thresholds[i].Held
	}
	return all
}

// Percent formats the relative change, such as "+12 %".
func (c *Change) Percent() string {
	if c.Ratio == nil {
		return "–"
	}
	return fmt.Sprintf("%+.0f %%", 100*(*c.Ratio-1))
}

// String formats the change on one line.
func (c *Change) String() string {
	a, b := c.Amounts()
	return fmt.Sprintf("%s %s → %s (%s)", c.Quantity, a, b, c.Percent())
}

// Amounts formats A and B with their unit.
func (c *Change) Amounts() (a, b string) {
	a, b = c.Quantity.format(c.A), c.Quantity.format(c.B)
	if c.ALowerBound {
		a = "≥ " + a
	}
	if c.BLowerBound {
		b = "≥ " + b
	}
	return a, b
}

func (q Quantity) format(v float64) string {
	switch q {
	case QuantityErrors, QuantityUnstarted:
		return Share(v)
	case QuantityIntendedP50, QuantityIntendedP99, QuantityServiceP99:
		return Took(time.Duration(v * float64(time.Second)))
	case QuantityServerCPU, QuantityGeneratorCPU:
		if v == 0 {
			return "–"
		}
		return Number(v) + " µs"
	case QuantityAchieved, QuantityKnee:
	}
	return Number(v) + "/s"
}
