package html

import (
	"maps"
	"slices"

	"github.com/warifu/warifu/loadtest/report"
)

// layersMax limits the layers of a stacked chart to the number of colors in the report's palette.
const layersMax = 6

func decisionsSection(r *report.Report) section {
	s := section{ID: "decisions", Title: "Decisions"}
	total := map[string]int64{}
	for i := range r.Stages {
		for j := range r.Stages[i].Streams {
			for decision, n := range r.Stages[i].Streams[j].Decisions {
				total[decision] += n
			}
		}
	}
	names := report.Names(total)
	if len(names) == 0 {
		s.Missing = "The server returned no decisions."
		return s
	}
	sum := 0.0
	for _, n := range total {
		sum += float64(n)
	}
	t := &table{Caption: "Whole run", Head: []string{"decision", "responses", "percentage"}, Words: 1}
	for _, name := range names {
		t.add("", name, number(float64(total[name])), report.Share(float64(total[name])/sum))
	}
	s.Tables = []*table{t}
	if all, _ := bucketIntervals(r.Intervals); len(all) > 0 {
		s.Charts = []*chart{timePlot(r, "stacked", "Decisions over time", "Responses per second, stacked by decision.", "per second", number, stack(all, names)...).draw()}
	}
	return s
}

// stack returns one layer per decision, with the most frequent at the bottom. If there are too
// many, it combines the rarest as "others".
func stack(all []bucket, names []string) []series {
	shown := names[:min(len(names), layersMax)]
	if len(names) > layersMax {
		shown = append(slices.Clone(names[:layersMax-1]), "others")
	}
	base := make([]float64, len(all))
	var layers []series
	for colour, name := range shown {
		layer := bucketSeries(all, name, colour+1, func(s *bucket) float64 {
			if name == "others" {
				return sumOthers(s.decisions, shown)
			}
			return s.decisions[name]
		})
		layer.base = base
		base = make([]float64, len(all))
		for i := range layer.y {
			layer.y[i] += layer.base[i]
			base[i] = layer.y[i]
		}
		layers = append(layers, layer)
	}
	return layers
}

func sumOthers(rates map[string]float64, shown []string) float64 {
	sum := 0.0
	for _, name := range slices.Sorted(maps.Keys(rates)) {
		if !slices.Contains(shown, name) {
			sum += rates[name]
		}
	}
	return sum
}

func errorsSection(r *report.Report) section {
	s := section{ID: "errors", Title: "Errors", Lead: "Failed calls by error code. An arrival is unstarted if the generator's backlog was full or it was never sent."}
	t := &table{Caption: "By stage", Head: []string{"stage", "code", "count", "percentage of arrivals"}, Words: 2}
	lost := false
	for i := range r.Stages {
		stage := &r.Stages[i]
		all := stage.Counts()
		arrivals := max(float64(all.Arrivals), 1)
		for _, code := range report.Names(all.Errors) {
			t.add("bad", stage.Title(), code, number(float64(all.Errors[code])), report.Share(float64(all.Errors[code])/arrivals))
		}
		if all.Unstarted > 0 {
			t.add("doubtful", stage.Title(), "unstarted", number(float64(all.Unstarted)), report.Share(float64(all.Unstarted)/arrivals))
		}
		lost = lost || all.Failed > 0 || all.Unstarted > 0
	}
	if len(t.Rows) == 0 {
		s.Lead, s.Missing = "", "No errors. Every claim was sent and answered, and every completion was accepted."
		return s
	}
	s.Tables = []*table{t}
	if all, _ := bucketIntervals(r.Intervals); lost && len(all) > 0 {
		s.Charts = []*chart{timePlot(r, "failures", "Errors over time", "Claims that failed and arrivals that were never sent.", "per second", number,
			bucketSeries(all, "failed", 2, func(s *bucket) float64 { return s.failed }),
			bucketSeries(all, "unstarted", 5, func(s *bucket) float64 { return s.unstarted })).draw()}
	}
	return s
}
