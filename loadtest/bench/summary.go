package main

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
)

// summaryRow is a comparison of rates that docs/reference/performance.md shows.
type summaryRow struct {
	*ratio.Result
	ratio.Comparison
	title string
}

// summaryRows returns the results of the experiments that have a title.
func summaryRows(results []*ratio.Result) (rows []summaryRow) {
	for _, r := range results {
		i := slices.IndexFunc(experiments, func(e experiment) bool { return e.name == r.Name })
		if i >= 0 && experiments[i].title != "" && len(r.Comparisons) > 0 {
			rows = append(rows, summaryRow{r, r.Comparisons[0], experiments[i].title})
		}
	}
	return rows
}

func (r *summaryRow) rateRatio() ratio.Spread { return r.Ratio(&r.Comparison) }

// summary renders the tables of docs/reference/performance.md, under that page's headings. Like that
// page, they have no targets and no comparison with -release.
func summary(results []*ratio.Result) string {
	var production, rates, cpu, node, sizes [][]string
	for _, r := range summaryRows(results) {
		rates, cpu = append(rates, r.rateCells()), append(cpu, r.cpuCells())
		if floorOf(r.Result, deletedOverAdded) != nil {
			production = append(production, r.productionCells(r.Ours), r.productionCells(r.Against))
		}
		if floorOf(r.Result, clientCPURatio) != nil {
			node = append(node, r.nodeCells())
		}
	}
	for _, r := range results {
		if f := floorOf(r, bytesRatio); f != nil {
			s := r.Samples[f.Side][0].Extra
			sizes = append(sizes, []string{rounded(s[ourBytes]), rounded(s[plainBytes]), fmt.Sprintf("%.2f", s[bytesRatio])})
		}
	}
	return section("Production", productionHeader, production) +
		section("Throughput", "| Experiment | Events/s | p50, ms | p99, ms | Baseline/s | Ratio |\n|---|--:|--:|--:|--:|--:|", rates) +
		section("Where the time goes", "| Experiment | Client | Server | Database | Baseline client | Baseline store | Database ratio |\n|---|--:|--:|--:|--:|--:|--:|", cpu) +
		section("One Node process", nodeHeader, node) +
		section("Storage size", "| Warifu, bytes | Plain table, bytes | Ratio |\n|--:|--:|--:|", sizes)
}

const productionHeader = "| Side | Events/s | p99, ms | Database CPU per event, µs | Proxy CPU per event, µs | WAL per event, bytes " +
	"| Stored per event, bytes | Deleted ÷ added | Peak memory, MiB |\n|---|--:|--:|--:|--:|--:|--:|--:|--:|"

// productionCells describes one side of an experiment with sweeps.
func (r *summaryRow) productionCells(side string) []string {
	unlessZero := func(cell string) string { return strings.TrimPrefix(cell, "0") }
	return []string{
		"`" + r.Name + "`, " + side,
		rounded(r.Of(side, (*measure.Sample).Rate).Median),
		rounded(r.Of(side, func(s *measure.Sample) float64 { return s.P99 / 1000 }).Median),
		r.perEvent(side, func(s *measure.Sample) float64 { return s.DatabaseCPU }),
		unlessZero(r.perEvent(side, func(s *measure.Sample) float64 { return s.Extra[proxyCPU] })),
		rounded(r.extra(side, walPerEvent).Median), rounded(r.extra(side, bytesPerRow).Median),
		fmt.Sprintf("%.2f", r.extra(side, deletedOverAdded).Median), unlessZero(rounded(r.extra(side, peakMiB).Median)),
	}
}

const nodeHeader = "| Experiment | Rate ratio | CPU per event, µs | Baseline CPU, µs | CPU ratio | Peak memory, MiB | Baseline memory, MiB |\n" +
	"|---|--:|--:|--:|--:|--:|--:|"

// nodeCells compares the Node processes of both sides.
func (r *summaryRow) nodeCells() []string {
	return []string{
		"`" + r.Name + "`", spreadCell(r.rateRatio()),
		r.perEvent(r.Ours, clientCPU), r.perEvent(r.Against, clientCPU), spreadCell(r.extra(r.Against, clientCPURatio)),
		rounded(r.extra(r.Ours, clientPeakMiB).Median), rounded(r.extra(r.Against, clientPeakMiB).Median),
	}
}

func (r *summaryRow) extra(side, key string) ratio.Spread {
	return r.Of(side, func(s *measure.Sample) float64 { return s.Extra[key] })
}

// perEvent formats a CPU time as microseconds per event.
func (r *summaryRow) perEvent(side string, seconds func(*measure.Sample) float64) string {
	return rounded(r.Of(side, func(s *measure.Sample) float64 { return seconds(s) * 1e6 / float64(s.Ops) }).Median)
}

func clientCPU(s *measure.Sample) float64 { return s.ClientCPU }

func section(heading, header string, rows [][]string) string {
	if len(rows) == 0 {
		return ""
	}
	var b strings.Builder
	fmt.Fprintf(&b, "## %s\n\n%s\n", heading, header)
	for _, cells := range rows {
		fmt.Fprintf(&b, "| %s |\n", strings.Join(cells, " | "))
	}
	return b.String() + "\n"
}

func (r *summaryRow) rateCells() []string {
	return []string{
		"`" + r.Name + "`",
		rounded(r.Of(r.Ours, (*measure.Sample).Rate).Median),
		fmt.Sprintf("%.1f", r.Of(r.Ours, func(s *measure.Sample) float64 { return s.P50 / 1000 }).Median),
		fmt.Sprintf("%.1f", r.Of(r.Ours, func(s *measure.Sample) float64 { return s.P99 / 1000 }).Median),
		rounded(r.Of(r.Against, (*measure.Sample).Rate).Median),
		spreadCell(r.rateRatio()),
	}
}

// cpuCells gives each process's CPU time per event, in microseconds.
func (r *summaryRow) cpuCells() []string {
	var database, relative string
	if f := floorOf(r.Result, databaseCPURatio); f != nil {
		database = r.perEvent(r.Ours, func(s *measure.Sample) float64 { return s.DatabaseCPU })
		relative = spreadCell(r.extra(f.Side, f.Key))
	}
	return []string{
		"`" + r.Name + "`",
		r.perEvent(r.Ours, clientCPU), r.perEvent(r.Ours, func(s *measure.Sample) float64 { return s.ServerCPU - s.DatabaseCPU }), database,
		r.perEvent(r.Against, clientCPU), r.perEvent(r.Against, func(s *measure.Sample) float64 { return s.ServerCPU }),
		relative,
	}
}

// floorOf returns nil if the result has no figure with that key.
func floorOf(r *ratio.Result, key string) *ratio.Floor {
	if i := slices.IndexFunc(r.Floors, func(f ratio.Floor) bool { return f.Key == key }); i >= 0 {
		return &r.Floors[i]
	}
	return nil
}

func spreadCell(s ratio.Spread) string {
	return fmt.Sprintf("%.2f (%.2f–%.2f)", s.Median, s.Min, s.Max)
}

// rounded formats a whole number with at most three significant digits, such as 32,900.
func rounded(v float64) string {
	unit := math.Pow10(max(0, len(strconv.Itoa(int(v)))-3))
	return humanize.Commaf(math.Round(v/unit) * unit)
}
