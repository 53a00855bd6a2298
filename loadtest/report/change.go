package report

import (
	"fmt"
	"reflect"
	"time"
)

// fewAnswers is the number of responses below which the 99th percentile is unreliable.
const fewAnswers = 2000

// figures holds the values by which stages are compared. Zero means unknown, except in the two
// fractions.
type figures struct {
	all                       Stream
	achieved                  float64
	serverCPU, generatorCPU   float64
	intended50, intended99    time.Duration
	service99                 time.Duration
	failedShare, unstartShare float64
}

func (s *Stage) figures() figures {
	f := figures{all: s.All(), achieved: s.Achieved()}
	f.serverCPU, _ = s.Price(s.Costs.ServerCPU)
	f.generatorCPU, _ = s.Price(s.Costs.GeneratorCPU)
	f.intended50, f.intended99 = f.all.Intended.Quantile(0.5), f.all.Intended.Quantile(0.99)
	f.service99 = f.all.Service.Quantile(0.99)
	if f.all.Arrivals > 0 {
		f.failedShare = float64(f.all.Failed) / float64(f.all.Arrivals)
		f.unstartShare = float64(f.all.Unstarted) / float64(f.all.Arrivals)
	}
	return f
}

func stageChange(a, b *Stage, tolerance float64) StageChange {
	x, y := a.figures(), b.figures()
	lower := func(q Quantity, x, y float64) Change { return change(q, x, y, false, tolerance) }
	achieved := change(QuantityAchieved, x.achieved, y.achieved, true, tolerance)
	apart := a.Offered() != b.Offered() && trend(a.Offered(), b.Offered(), true, tolerance) != TrendSame
	if x, y := a.Offered(), b.Offered(); apart {
		achieved.Noise = fmt.Sprintf("offered rates differ: %s/s and %s/s", Number(x), Number(y))
	}
	intended99 := lower(QuantityIntendedP99, x.intended99.Seconds(), y.intended99.Seconds())
	service99 := lower(QuantityServiceP99, x.service99.Seconds(), y.service99.Seconds())
	if n := min(x.all.Answered, y.all.Answered); n < fewAnswers {
		intended99.Noise = fmt.Sprintf("only %d responses", n)
		service99.Noise = intended99.Noise
	}
	return StageChange{Name: b.Name, Step: b.Step, WarmUp: a.WarmUp || b.WarmUp, Apart: apart, Changes: []Change{
		achieved,
		lower(QuantityIntendedP50, x.intended50.Seconds(), y.intended50.Seconds()),
		intended99,
		service99,
		lower(QuantityServerCPU, x.serverCPU, y.serverCPU),
		lower(QuantityGeneratorCPU, x.generatorCPU, y.generatorCPU),
		shareChange(QuantityErrors, x.failedShare, y.failedShare),
		shareChange(QuantityUnstarted, x.unstartShare, y.unstartShare),
	}}
}

// change compares two values of a quantity for which 0 means unknown.
func change(q Quantity, a, b float64, more bool, tolerance float64) Change {
	c := Change{Quantity: q, A: a, B: b, Trend: trend(a, b, more, tolerance)}
	if a > 0 && b > 0 {
		ratio := b / a
		c.Ratio = &ratio
	}
	return c
}

// kneeChange compares two knees. A lower bound proves a trend only if it lies above
// a knee that the other run reached.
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

// trend classifies the change from a to b.
func trend(a, b float64, more bool, tolerance float64) Trend {
	switch {
	case a <= 0 || b <= 0:
		return TrendUnknown
	case b > a*(1+tolerance):
		return better(more)
	case b < a*(1-tolerance):
		return better(!more)
	}
	return TrendSame
}

func better(yes bool) Trend {
	if yes {
		return TrendBetter
	}
	return TrendWorse
}

// shareStep is the smallest significant change in a fraction of arrivals. Fractions are compared by
// difference, because their ratio is unstable near 0.
const shareStep = 0.001

func shareChange(q Quantity, a, b float64) Change {
	c := Change{Quantity: q, A: a, B: b, Trend: TrendSame}
	if a > 0 && b > 0 {
		ratio := b / a
		c.Ratio = &ratio
	}
	switch {
	case b-a >= shareStep:
		c.Trend = TrendWorse
	case a-b >= shareStep:
		c.Trend = TrendBetter
	}
	return c
}

// differences lists the ways in which the setups of two runs differ.
func differences(a, b *Report) []string {
	var all []string
	say := func(what string, x, y any) {
		if !reflect.DeepEqual(x, y) {
			all = append(all, fmt.Sprintf("%s: %v and %v", what, x, y))
		}
	}
	say("scenario", a.Scenario.Name, b.Scenario.Name)
	described := b.Scenario
	described.Description = a.Scenario.Description // it does not affect the load
	if a.Scenario.Name == b.Scenario.Name && !reflect.DeepEqual(a.Scenario, described) {
		all = append(all, "the scenarios have the same name but different contents")
	}
	say("server version", a.Server.Version, b.Server.Version)
	say("server store", a.Server.Store, b.Server.Store)
	say("server cores", a.Server.Cores, b.Server.Cores)
	x, y := &a.Generator, &b.Generator
	say("generator version", x.Version, y.Version)
	say("commit", x.Commit, y.Commit)
	say("Go", x.Go, y.Go)
	say("machine", [3]any{x.OS, x.CPU, x.Kernel}, [3]any{y.OS, y.CPU, y.Kernel})
	say("cores", x.Cores, y.Cores)
	say("GOMAXPROCS", x.GOMAXPROCS, y.GOMAXPROCS)
	say("processes", x.Processes, y.Processes)
	say("generator and server on one machine", x.Loopback, y.Loopback)
	say("interrupted", a.Interrupted, b.Interrupted)
	say("generator headroom", a.Headroom().Verdict, b.Headroom().Verdict)
	return all
}

func thresholdChanges(a, b *Report) []ThresholdChange {
	var all []ThresholdChange
	at := map[string]int{}
	of := func(text string) *ThresholdChange {
		if _, known := at[text]; !known {
			at[text] = len(all)
			all = append(all, ThresholdChange{Text: text})
		}
		return &all[at[text]]
	}
	for i := range a.Thresholds {
		of(a.Thresholds[i].Text).A = &a.Thresholds[i].Held
	}
	for i := range b.Thresholds {
		of(b.Thresholds[i].Text).B = &b.Thresholds[i].Held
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
	a, b = c.Quantity.amount(c.A), c.Quantity.amount(c.B)
	if c.ALowerBound {
		a = "≥ " + a
	}
	if c.BLowerBound {
		b = "≥ " + b
	}
	return a, b
}

func (q Quantity) amount(v float64) string {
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
