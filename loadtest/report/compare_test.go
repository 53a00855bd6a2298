package report_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/report/reporttest"
)

// findChange returns the change of one quantity in one stage.
func findChange(t *testing.T, c *report.Comparison, stage string, q report.Quantity) report.Change {
	t.Helper()
	for i := range c.Stages {
		if c.Stages[i].Title() != stage {
			continue
		}
		for _, x := range c.Stages[i].Changes {
			if x.Quantity == q {
				return x
			}
		}
	}
	t.Fatalf("the comparison has no %s for stage %s", q, stage)
	return report.Change{}
}

// The sample report has 4 stages and 3 thresholds, and each stage is compared in 8 quantities.
// Apart marks a stage in which the two runs offered different rates.
func TestReportComparedWithItselfHasNoChanges(t *testing.T) {
	t.Parallel()
	c := report.Compare(reporttest.Sample(), reporttest.Sample(), report.ToleranceDefault)
	if len(c.Differences)+len(c.OnlyA)+len(c.OnlyB) > 0 || len(c.Stages) != 4 || len(c.Thresholds) != 3 || c.Knee == nil {
		t.Fatalf("comparison = %+v, want no differences, 4 stages, 3 thresholds and a knee", c)
	}
	for _, s := range c.Stages {
		if len(s.Changes) != 8 || s.Apart {
			t.Errorf("stage %s: %d quantities, Apart = %v; want 8 and false", s.Title(), len(s.Changes), s.Apart)
		}
		for _, x := range s.Changes {
			if x.Trend != report.TrendSame || x.Ratio != nil && *x.Ratio != 1 {
				t.Errorf("%s: %s, want no change", s.Title(), x.String())
			}
		}
	}
	if got := c.Regressions(0); got != nil {
		t.Errorf("regressions = %q, want none", got)
	}
}

// Each row changes the "steady" stage, which has 20,000 claims and a median latency of 1 ms.
// InTime counts the claims that were answered within the stage. Only some quantities can count
// as a regression.
func TestCompareGivesEachChangeItsTrendAndRatio(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name       string
		change     func(s *report.Stage)
		quantity   report.Quantity
		want       report.Trend
		ratio      string // "–" if there is none; empty if the row does not check it
		regression bool   // at a limit of 20 %
	}{
		{"fewer answers", func(s *report.Stage) { s.Streams[0].InTime /= 2 }, report.QuantityAchieved, report.TrendWorse, "-50 %", true},
		{"no answers", func(s *report.Stage) { s.Streams[0].InTime = 0 }, report.QuantityAchieved, report.TrendUnknown, "–", true},
		{"slightly fewer answers", func(s *report.Stage) { s.Streams[0].InTime = 18_100 }, report.QuantityAchieved, report.TrendSame, "-9 %", false},
		{"more answers", func(s *report.Stage) { s.Streams[0].InTime *= 2 }, report.QuantityAchieved, report.TrendBetter, "+100 %", false},
		{"slower", func(s *report.Stage) { s.Streams[0].Intended = histogramOf(2 * time.Millisecond) }, report.QuantityIntendedP50, report.TrendWorse, "+100 %", true},
		{"faster", func(s *report.Stage) { s.Streams[0].Intended = histogramOf(500 * time.Microsecond) }, report.QuantityIntendedP50, report.TrendBetter, "-50 %", false},
		{"more server CPU", func(s *report.Stage) { s.Costs.ServerCPU *= 1.3 }, report.QuantityServerCPU, report.TrendWorse, "+30 %", true},
		{"slightly more server CPU", func(s *report.Stage) { s.Costs.ServerCPU *= 1.15 }, report.QuantityServerCPU, report.TrendWorse, "+15 %", false},
		{"less server CPU", func(s *report.Stage) { s.Costs.ServerCPU /= 2 }, report.QuantityServerCPU, report.TrendBetter, "-50 %", false},
		{"not measured", func(s *report.Stage) { s.Costs.ServerCPU = 0 }, report.QuantityServerCPU, report.TrendUnknown, "–", false},
		{"more generator CPU", func(s *report.Stage) { s.Costs.GeneratorCPU *= 3 }, report.QuantityGeneratorCPU, report.TrendWorse, "+200 %", false},
		{"a slower tail", func(s *report.Stage) { s.Streams[0].Service = histogramOf(time.Second) }, report.QuantityServiceP99, report.TrendWorse, "", false},
		{"errors", func(s *report.Stage) { s.Streams[0].Failed = 200 }, report.QuantityErrors, report.TrendWorse, "–", false},
		{"one error", func(s *report.Stage) { s.Streams[0].Failed = 1 }, report.QuantityErrors, report.TrendSame, "–", false},
		{"not started", func(s *report.Stage) { s.Streams[0].Unstarted = 2000 }, report.QuantityUnstarted, report.TrendWorse, "–", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			b := reporttest.Sample()
			c.change(&b.Stages[1])
			got := report.Compare(reporttest.Sample(), b, report.ToleranceDefault)
			x := findChange(t, got, "steady", c.quantity)
			if x.Trend != c.want {
				t.Errorf("%s is %s, want %s", x.String(), x.Trend, c.want)
			}
			if c.ratio != "" && x.Percent() != c.ratio {
				t.Errorf("%s, want %s", x.String(), c.ratio)
			}
			if worse := got.Regressions(0.2); (len(worse) > 0) != c.regression || c.regression && !strings.HasPrefix(worse[0], "steady: "+string(c.quantity)) {
				t.Errorf("regressions = %q, want a regression in this quantity = %v", worse, c.regression)
			}
		})
	}
}

func TestCompareListsDifferencesBetweenTheSetups(t *testing.T) {
	t.Parallel()
	a, b := reporttest.Sample(), reporttest.Sample()
	// These are the four differences of the setup: commit, machine, store and scenario.
	b.Generator.Commit, b.Generator.CPU, b.Server.Store, b.Scenario.Stages[1].Rate = "f00d", "another", "postgresql", 2001
	b.Stages[1].Name, b.Stages[3].Streams[0].Offered, b.Stages[3].Streams[0].InTime = "other", 9000, 1
	b.Thresholds[0].Held, b.Thresholds[2].Text = false, "new"
	b.Knee.Rate = 2000
	b.Stages[0].Streams[0].InTime = 1 // the warm-up stage
	c := report.Compare(a, b, report.ToleranceDefault)
	for _, want := range []string{"commit: c0ffee and f00d", "machine", "server store: embedded and postgresql", "same name but different contents"} {
		if !strings.Contains(strings.Join(c.Differences, "\n"), want) {
			t.Errorf("differences %q lack %q", c.Differences, want)
		}
	}
	if len(c.Differences) != 4 || !slices.Equal(c.OnlyA, []string{"steady"}) || !slices.Equal(c.OnlyB, []string{"other"}) {
		t.Errorf("differences %q, only in A %q, only in B %q; want 4, steady and other", c.Differences, c.OnlyA, c.OnlyB)
	}
	if last := c.Stages[len(c.Stages)-1]; !last.Apart || !strings.Contains(last.Changes[0].Noise, "6,000/s and 9,000/s") {
		t.Errorf("last stage = %+v, want it marked Apart, with a note on the two offered rates", last)
	}
	if n := len(c.Thresholds); n != 4 || !*c.Thresholds[0].A || *c.Thresholds[0].B || c.Thresholds[2].B != nil || c.Thresholds[3].A != nil {
		t.Errorf("thresholds = %+v, want 4: the first missed only in B, and one unique to each report", c.Thresholds)
	}
	if worse := c.Regressions(0.2); len(worse) != 1 || worse[0] != "knee 3,000/s → 2,000/s (-33 %)" {
		t.Errorf("regressions = %q, want only the knee: warm-ups and steps at different rates do not count", worse)
	}
}

func TestP99OfFewerThan2000ResponsesIsMarkedAsNoisy(t *testing.T) {
	t.Parallel()
	b := reporttest.Sample()
	b.Stages[1].Streams[0].Answered = 1999
	c := report.Compare(reporttest.Sample(), b, report.ToleranceDefault)
	if x := findChange(t, c, "steady", report.QuantityIntendedP99); !strings.Contains(x.Noise, "1999 responses") {
		t.Errorf("changed stage: %+v, want a noise note about 1999 responses", x)
	}
	if x := findChange(t, c, "ramp 1", report.QuantityIntendedP99); x.Noise != "" {
		t.Errorf("unchanged stage: %+v, want no noise note", x)
	}
}

// The knee is the highest sustained rate. If the ramp never failed, it is only a lower bound.
func TestUnreachedKneeGivesATrendOnlyIfItProvesOne(t *testing.T) {
	t.Parallel()
	reached := func(rate float64) *report.Knee { return &report.Knee{Rate: rate, Broke: rate + 100} }
	atLeast := func(rate float64) *report.Knee { return &report.Knee{Rate: rate} }
	for _, c := range []struct {
		a, b    *report.Knee
		trend   report.Trend
		amounts string
	}{
		{atLeast(3000), atLeast(1000), report.TrendUnknown, "≥ 3,000/s, ≥ 1,000/s"},
		{atLeast(1000), atLeast(3000), report.TrendUnknown, "≥ 1,000/s, ≥ 3,000/s"},
		{atLeast(1000), atLeast(1000), report.TrendUnknown, "≥ 1,000/s, ≥ 1,000/s"},
		{reached(3000), atLeast(1000), report.TrendUnknown, "3,000/s, ≥ 1,000/s"},
		{reached(1000), atLeast(1000), report.TrendUnknown, "1,000/s, ≥ 1,000/s"},
		{reached(1000), atLeast(3000), report.TrendBetter, "1,000/s, ≥ 3,000/s"},
		{atLeast(1000), reached(3000), report.TrendUnknown, "≥ 1,000/s, 3,000/s"},
		{atLeast(3000), reached(1000), report.TrendWorse, "≥ 3,000/s, 1,000/s"},
	} {
		a, b := reporttest.Sample(), reporttest.Sample()
		a.Knee, b.Knee = c.a, c.b
		got := report.Compare(a, b, report.ToleranceDefault)
		x, y := got.Knee.Amounts()
		if got.Knee.Trend != c.trend || x+", "+y != c.amounts || got.Knee.Ratio != nil || got.Knee.Noise == "" {
			t.Errorf("%s: knee = %+v, want trend %s, no ratio and a noise note", c.amounts, got.Knee, c.trend)
		}
		if worse := got.Regressions(0.2); (len(worse) > 0) != (c.trend == report.TrendWorse) {
			t.Errorf("%s: regressions = %q, want one only if the trend is worse", c.amounts, worse)
		}
	}
}
