package ratio

import (
	"fmt"
	"math"
	"strings"

	"github.com/warifu/warifu/loadtest/measure"
)

// Table renders the comparisons of all results as Markdown.
func Table(results []*Result) string {
	var b strings.Builder
	b.WriteString("| ID | measured | baseline | measured per s | baseline per s | ratio | target | result | CPU ratio |\n")
	b.WriteString("|---|---|---|---|---|---|---|---|---|\n")
	for _, r := range results {
		for i := range r.Comparisons {
			c := &r.Comparisons[i]
			ratio := r.Ratio(c)
			writeRow(&b, c.ID, c.Ours+", "+c.Unit, c.Against,
				formatRates(r.Of(c.Ours, (*measure.Sample).Rate)), formatRates(r.Of(c.Against, (*measure.Sample).Rate)),
				fmt.Sprintf("**%.2f×** (%.2f–%.2f)", ratio.Median, ratio.Min, ratio.Max),
				formatTarget(c.Budget, "≥ %.2f×"), Verdict(ratio.Median, c.Budget), fmt.Sprintf("%.2f×", r.CPURatio(c).Median))
		}
		for _, f := range r.Floors {
			got := r.Of(f.Side, func(s *measure.Sample) float64 { return s.Extra[f.Key] })
			target, verdict := formatTarget(f.Budget, "≥ %.4g"), Verdict(got.Median, f.Budget)
			if f.AtMost {
				target, verdict = formatTarget(f.Budget, "≤ %.4g"), Verdict(-got.Median, -f.Budget)
			}
			value := formatValue(got.Median)
			if !r.once {
				value += fmt.Sprintf(" (%s–%s)", formatValue(got.Min), formatValue(got.Max))
			}
			writeRow(&b, f.ID, f.What, "", value, "", "", target, verdict, "")
		}
	}
	return b.String()
}

// Costs renders a Markdown table with the latency and CPU time of each compared system (side).
func Costs(results []*Result) string {
	var b strings.Builder
	b.WriteString("| ID | side | per s | p50 ms | p99 ms | client CPU s / 1k | server CPU s / 1k | database part | server with deferred work | cores busy |\n")
	b.WriteString("|---|---|---|---|---|---|---|---|---|---|\n")
	for _, r := range results {
		if r.once {
			continue
		}
		for _, side := range r.Order {
			of := func(number func(*measure.Sample) float64) float64 { return r.Of(side, number).Median }
			perThousand := func(seconds func(*measure.Sample) float64) string {
				return fmt.Sprintf("%.4f", of(func(s *measure.Sample) float64 { return seconds(s) / float64(s.Ops) * 1000 }))
			}
			p99 := r.Of(side, func(s *measure.Sample) float64 { return s.P99 / 1000 })
			writeRow(&b, r.Name, side, formatRates(r.Of(side, (*measure.Sample).Rate)),
				fmt.Sprintf("%.2f", of(func(s *measure.Sample) float64 { return s.P50 / 1000 })),
				fmt.Sprintf("%.1f (%.1f–%.1f)", p99.Median, p99.Min, p99.Max),
				perThousand(func(s *measure.Sample) float64 { return s.ClientCPU }),
				perThousand(func(s *measure.Sample) float64 { return s.ServerCPU }),
				perThousand(func(s *measure.Sample) float64 { return s.DatabaseCPU }),
				perThousand(func(s *measure.Sample) float64 { return s.ServerCPU + s.ServerCPUAfter }),
				fmt.Sprintf("%.2f", of(func(s *measure.Sample) float64 { return (s.ClientCPU + s.ServerCPU) / s.Seconds })))
		}
	}
	return b.String()
}

func writeRow(b *strings.Builder, cells ...string) {
	b.WriteString("| " + strings.Join(cells, " | ") + " |\n")
}

func formatTarget(value float64, format string) string {
	if value == 0 {
		return "–"
	}
	return fmt.Sprintf(format, value)
}

// formatValue writes four significant digits, or a whole number in place of an exponent.
func formatValue(v float64) string {
	if v >= 1000 {
		return fmt.Sprintf("%.0f", v)
	}
	return fmt.Sprintf("%.4g", v)
}

func formatRates(s Spread) string {
	return fmt.Sprintf("%s (%s–%s)", formatRate(s.Median), formatRate(s.Min), formatRate(s.Max))
}

// formatRate formats a rate with three significant digits: 948, 12.3 k, 1.05 M.
func formatRate(v float64) string {
	for _, unit := range []struct {
		size float64
		name string
	}{{1e6, " M"}, {1e3, " k"}} {
		if v >= unit.size {
			return threeDigits(v/unit.size) + unit.name
		}
	}
	return threeDigits(v)
}

func threeDigits(v float64) string {
	decimals := 2 - int(math.Floor(math.Log10(math.Max(v, 1))))
	return fmt.Sprintf("%.*f", max(0, decimals), v)
}
