package main

import (
	"context"
	"encoding/xml"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
)

// fleetResult has rate ratios of 0.25, 0.5 and 2, and database CPU ratios of 0.8, 0.4 and 0.1.
func fleetResult(t *testing.T, targets wholeJob) []*ratio.Result {
	t.Helper()
	side := func(name string, database float64, ops ...int64) ratio.Side {
		return ratio.Side{Name: name, Measure: func(_ context.Context, round int) (measure.Sample, error) {
			return measure.Sample{
				Ops: ops[round], Seconds: 3, P50: 1500, P99: 9000,
				ClientCPU: 1, ServerCPU: 2, DatabaseCPU: database, Extra: map[string]float64{},
			}, nil
		}}
	}
	targets.store = postgreSQL
	e := targets.compare("fleet", side("Warifu", 0.4, 1, 5000, 10_000, 40_000), side("<table>", 2, 1, 20_000, 20_000, 20_000))
	r, err := e.Run(t.Context(), 3, func(string) {})
	if err != nil {
		t.Fatal(err)
	}
	return []*ratio.Result{r}
}

func TestSummary(t *testing.T) {
	t.Parallel()
	for targets, cells := range map[wholeJob][2]string{
		{}:                           {"", ""},
		{minRate: 0.9, maxCPU: 0.45}: {"0.9, **missed**", "0.45"},
		{minRate: 0.4, maxCPU: 0.3}:  {"0.4", "0.3, **missed**"},
	} {
		got := summary(fleetResult(t, targets))
		for _, want := range []string{
			"| `fleet` | 3,330 | 1.5 | 9.0 | 6,670 | 0.50 (0.25–2.00) | " + cells[0] + " |",
			"| `fleet` | 100 | 160 | 40 | 50 | 100 | 0.40 (0.10–0.80) | " + cells[1] + " |",
		} {
			if !strings.Contains(got, want) {
				t.Errorf("no row %q in:\n%s", want, got)
			}
		}
	}
}

func TestSummaryHasARowForEachProductionSide(t *testing.T) {
	t.Parallel()
	sample := func(ops int64, extra map[string]float64) []measure.Sample {
		return []measure.Sample{{Ops: ops, Seconds: 2, P99: 31_400, DatabaseCPU: 1, Extra: extra}}
	}
	got := summary([]*ratio.Result{{
		Name: "production", Order: []string{"Warifu", "table"}, Floors: []ratio.Floor{{Key: deletedOverAdded}},
		Samples: map[string][]measure.Sample{
			"Warifu": sample(5000, map[string]float64{proxyCPU: 0.25, walPerEvent: 4321, bytesPerRow: 800, deletedOverAdded: 0.987, peakMiB: 120}),
			"table":  sample(4000, map[string]float64{walPerEvent: 2000, bytesPerRow: 450, deletedOverAdded: 1}),
		},
	}})
	const want = "| `production`, Warifu | 2,500 | 31 | 200 | 50 | 4,320 | 800 | 0.99 | 120 |\n" +
		"| `production`, table | 2,000 | 31 | 250 |  | 2,000 | 450 | 1.00 |  |\n"
	if !strings.Contains(got, want) {
		t.Errorf("no rows\n%s\nin:\n%s", want, got)
	}
}

func TestChart(t *testing.T) {
	t.Parallel()
	svg := chart(summaryRows(fleetResult(t, wholeJob{minRate: 1.5})))
	var image struct {
		Texts []string `xml:"text"`
	}
	if err := xml.Unmarshal([]byte(svg), &image); err != nil || !slices.Contains(image.Texts, "0.50× missed") {
		t.Errorf("texts %q, %v", image.Texts, err)
	}
	for part, want := range map[string]string{ // the axis ends at 2
		"bar":    fmt.Sprintf(`width="%d"`, plotWidth/4),
		"range":  fmt.Sprintf("H%d", plotLeft+plotWidth),
		"target": fmt.Sprintf("M%d %dl", plotLeft+plotWidth*3/4, plotTop+rowHeight/2-8),
	} {
		if !strings.Contains(svg, want) {
			t.Errorf("the %s lacks %s:\n%s", part, want, svg)
		}
	}
}
