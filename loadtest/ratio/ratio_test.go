package ratio

import (
	"context"
	"errors"
	"math"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/warifu/warifu/loadtest/measure"
)

func TestSpreadOfReturnsMedianMinimumAndMaximum(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name   string
		values []float64
		want   Spread
	}{
		{"one value", []float64{3}, Spread{3, 3, 3}},
		{"odd count", []float64{5, 1, 3}, Spread{3, 1, 5}},
		{"even count", []float64{4, 1, 2, 9}, Spread{3, 1, 9}},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			given := append([]float64(nil), row.values...)
			if got := SpreadOf(row.values); got != row.want {
				t.Errorf("spread = %+v, want %+v", got, row.want)
			}
			if d := cmp.Diff(given, row.values); d != "" {
				t.Errorf("the values were changed (-before +after):\n%s", d)
			}
		})
	}
	if got := SpreadOf(nil); !math.IsNaN(got.Median) {
		t.Errorf("median of no values = %v, want NaN", got.Median)
	}
}

// fakeSide returns a side that measures the given rates, one per round. It appends its
// name to turns on each measurement.
func fakeSide(name string, turns *[]string, rates ...int64) Side {
	return Side{Name: name, Measure: func(_ context.Context, round int) (measure.Sample, error) {
		*turns = append(*turns, name)
		return measure.Sample{Ops: rates[round], Seconds: 1, ClientCPU: 1, ServerCPU: 1}, nil
	}}
}

func discardProgress(string) {}

// An experiment measures two sides in each round, and compares their rates. The first round is
// a warm-up and does not count. The others have the ratios 100/50, 200/300 and 300/200. Their
// median is 1.5, while the ratio of the sides' medians would be 1.
func TestRunInterleavesSidesAndTakesRatiosPerRound(t *testing.T) {
	t.Parallel()
	var turns []string
	c := Comparison{ID: "P0", Unit: "claims", Ours: "a", Against: "b", Budget: 2}
	e := Experiment{Name: "P0", Sides: []Side{fakeSide("a", &turns, 7, 100, 200, 300), fakeSide("b", &turns, 1, 50, 300, 200)}, Comparisons: []Comparison{c}}
	r, err := e.Run(t.Context(), 3, discardProgress)
	if err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(turns, ""); got != "abababab" {
		t.Errorf("order of measurements = %s, want abababab", got)
	}
	if got, want := r.Ratio(&c), (Spread{1.5, 200.0 / 300, 2}); got != want {
		t.Errorf("ratio = %+v, want %+v", got, want)
	}
	if got := r.CPURatio(&c).Median; got != 1.5 {
		t.Errorf("CPU ratio = %v, want 1.5", got)
	}
	if got, want := r.Of("a", (*measure.Sample).Rate), (Spread{200, 100, 300}); got != want {
		t.Errorf("rates = %+v, want %+v", got, want)
	}
}

func TestRunFailsIfASideFailsOrDoesNoWork(t *testing.T) {
	t.Parallel()
	var turns []string
	broken := errors.New("broken")
	bad := Side{Name: "bad", Measure: func(context.Context, int) (measure.Sample, error) { return measure.Sample{}, broken }}
	e := Experiment{Name: "P0", Sides: []Side{bad}}
	if _, err := e.Run(t.Context(), 1, discardProgress); !errors.Is(err, broken) {
		t.Errorf("error = %v, want the side's", err)
	}
	idle := Experiment{Name: "P0", Sides: []Side{fakeSide("idle", &turns, 0, 0)}}
	if _, err := idle.Run(t.Context(), 1, discardProgress); err == nil {
		t.Error("Run succeeded although a side made no operations")
	}
}

// A budget is the lowest ratio that passes. A budget of 0 means that there is no target.
func TestVerdictPassesOnlyAtOrAboveTheBudget(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		value, budget float64
		want          string
	}{{2, 2, "pass"}, {1.999, 2, "**missed**"}, {math.NaN(), 2, "**missed**"}, {0.1, 0, "–"}} {
		if got := Verdict(row.value, row.budget); got != row.want {
			t.Errorf("Verdict(%v, %v) = %s, want %s", row.value, row.budget, got, row.want)
		}
	}
}

func TestFormatRateKeepsThreeSignificantDigits(t *testing.T) {
	t.Parallel()
	for v, want := range map[float64]string{0: "0.00", 9.87: "9.87", 948: "948", 12_345: "12.3 k", 999_600: "1000 k", 1_050_000: "1.05 M"} {
		if got := formatRate(v); got != want {
			t.Errorf("formatRate(%v) = %s, want %s", v, got, want)
		}
	}
}

// Side a makes 30,000 operations in 2 s, and side b 10,000. A Floor is a target for one of a
// side's extra figures.
func TestTableAndCostsRenderResultsAsMarkdown(t *testing.T) {
	t.Parallel()
	r := &Result{
		Name: "P0", Order: []string{"a", "b"},
		Samples: map[string][]measure.Sample{
			"a": {{Ops: 30_000, Seconds: 2, P50: 1500, P99: 9000, ClientCPU: 0.9, ServerCPU: 1.5, ServerCPUAfter: 0.3, DatabaseCPU: 1.2, Extra: map[string]float64{"skipped": 99.5}}},
			"b": {{Ops: 10_000, Seconds: 2, ClientCPU: 0.9, ServerCPU: 1.5}},
		},
		Comparisons: []Comparison{{ID: "P0", Unit: "claims", Ours: "a", Against: "b", Budget: 3.5}},
		Floors:      []Floor{{ID: "P0", What: "skipped, %", Side: "a", Key: "skipped", Budget: 99}},
	}
	wantTable := `| ID | measured | baseline | measured per s | baseline per s | ratio | target | result | CPU ratio |
|---|---|---|---|---|---|---|---|---|
| P0 | a, claims | b | 15.0 k (15.0 k–15.0 k) | 5.00 k (5.00 k–5.00 k) | **3.00×** (3.00–3.00) | ≥ 3.50× | **missed** | 3.00× |
| P0 | skipped, % |  | 99.5 (99.5–99.5) |  |  | ≥ 99 | pass |  |
`
	if d := cmp.Diff(wantTable, Table([]*Result{r})); d != "" {
		t.Errorf("table (-want +got):\n%s", d)
	}
	// After the rate come p50 and p99 in ms. Then come the CPU seconds per 1,000 operations of the
	// client (0.9/30), the server (1.5/30), the database (1.2/30) and the server with its deferred
	// work (1.8/30). The last column is the cores in use: (0.9 + 1.5) / 2 s.
	wantRow := "| P0 | a | 15.0 k (15.0 k–15.0 k) | 1.50 | 9.0 (9.0–9.0) | 0.0300 | 0.0500 | 0.0400 | 0.0600 | 1.20 |\n"
	if got := Costs([]*Result{r}); !strings.Contains(got, wantRow) {
		t.Errorf("costs lack %q:\n%s", wantRow, got)
	}
}

func TestOnceExperimentRunsOnceAndChecksUpperLimits(t *testing.T) {
	t.Parallel()
	calls := 0
	e := &Experiment{
		Name: "size", Once: true,
		Sides: []Side{{Name: "a", Measure: func(context.Context, int) (measure.Sample, error) {
			calls++
			return measure.Sample{Ops: 1, Seconds: 1, Extra: map[string]float64{"bytes": 12345}}, nil
		}}},
		Floors: []Floor{
			{ID: "under", Side: "a", Key: "bytes", Budget: 20000, AtMost: true},
			{ID: "over", Side: "a", Key: "bytes", Budget: 9000, AtMost: true},
		},
	}
	r, err := e.Run(t.Context(), 5, func(string) {})
	if err != nil || calls != 1 {
		t.Fatalf("%d measurements, error %v; want 1 and none", calls, err)
	}
	lines := strings.Split(Table([]*Result{r}), "\n")
	if !strings.Contains(lines[2], "| pass |") || !strings.Contains(lines[3], "| 12345 |  |  | ≤ 9000 | **missed** |") {
		t.Errorf("want the first limit to pass and the second to be missed:\n%s", strings.Join(lines, "\n"))
	}
	if costs := Costs([]*Result{r}); strings.Contains(costs, "size") {
		t.Errorf("the cost table includes an untimed experiment:\n%s", costs)
	}
}
