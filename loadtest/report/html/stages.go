package html

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/loadtest/report"
)

func stagesSection(r *report.Report) section {
	s := section{ID: "stages", Title: "Stages", Lead: "The achieved rate counts responses that arrived before the stage ended. " +
		"Intended latency starts when a claim was scheduled, so it includes waiting in the generator. Service latency starts when it was sent."}
	t := &table{Caption: "All streams together", Words: 1, Head: []string{
		"stage", "offered/s", "achieved/s", "intended p50", "p90", "p99", "p99.9", "service p50", "p99", "failed", "unstarted", "peak in flight", "kept up", "generator",
	}}
	for i := range r.Stages {
		stage := &r.Stages[i]
		all := stage.All()
		headroom := r.StageHeadroom(stage)
		kind, kept := "", "yes"
		if !stage.KeptUp {
			kept = "no"
		}
		switch {
		case stage.WarmUp:
			kind, kept = "quiet", "not counted"
		case headroom.Verdict != report.HeadroomOK:
			kind = "doubtful"
		}
		intended, service := &all.Intended, &all.Service
		t.add(kind, stage.Title(), number(stage.Offered()), number(stage.Achieved()), report.Took(intended.Quantile(0.5)), report.Took(intended.Quantile(0.9)), report.Took(intended.Quantile(0.99)), report.Took(intended.Quantile(0.999)),
			report.Took(service.Quantile(0.5)), report.Took(service.Quantile(0.99)), number(float64(all.Failed)), number(float64(all.Unstarted)), number(float64(all.InFlightMost)), kept, string(headroom.Verdict))
	}
	s.Tables = []*table{t}
	if len(r.Scenario.Streams) > 1 {
		s.Tables = append(s.Tables, streamsTable(r))
	}
	return s
}

func streamsTable(r *report.Report) *table {
	t := &table{Caption: "By stream", Words: 2, Head: []string{"stage", "stream", "offered/s", "answered", "intended p50", "p99", "service p99", "completion p99", "failed", "replays", "takeovers"}}
	for i := range r.Stages {
		for j := range r.Stages[i].Streams {
			s := &r.Stages[i].Streams[j]
			if s.Arrivals == 0 {
				continue
			}
			t.add("", r.Stages[i].Title(), s.Name, number(s.Offered), number(float64(s.Answered)), report.Took(s.Intended.Quantile(0.5)), report.Took(s.Intended.Quantile(0.99)),
				report.Took(s.Service.Quantile(0.99)), report.Took(s.Completion.Quantile(0.99)), number(float64(s.Failed)), number(float64(s.Replays)), number(float64(s.Takeovers)))
		}
	}
	return t
}

func latencyCurveSection(r *report.Report) section {
	s := section{ID: "curve", Title: "Latency by throughput", Lead: r.Bend()}
	steps := measuredStages(r)
	if ramp := slices.IndexFunc(r.Stages, func(x report.Stage) bool { return x.Step > 0 }); ramp >= 0 {
		// Stages with other traffic than the ramp's do not lie on its curve.
		steps = slices.DeleteFunc(steps, func(x *report.Stage) bool {
			return !slices.EqualFunc(x.Streams, r.Stages[ramp].Streams, func(a, b report.Stream) bool { return (a.Offered > 0) == (b.Offered > 0) })
		})
	}
	if len(steps) < 2 {
		s.Missing = "This chart needs at least two measured stages. A scenario with a ramp, such as the built-in calibrate, measures several rates."
		return s
	}
	sums := make([]report.Stream, len(steps))
	for i, stage := range steps {
		sums[i] = stage.All()
	}
	newSeries := func(name string, colour int, quantile func(*report.Stream) time.Duration) series {
		l := series{name: name, colour: colour, dots: true}
		for i, stage := range steps {
			d := quantile(&sums[i])
			l.x, l.y = append(l.x, stage.Achieved()), append(l.y, d.Seconds())
			l.tips = append(l.tips, fmt.Sprintf("%s: %s/s offered, %s/s achieved, %s %s", stage.Title(), number(stage.Offered()), number(stage.Achieved()), name, report.Took(d)))
			l.hollow = append(l.hollow, !stage.KeptUp)
		}
		return l
	}
	service := newSeries("service p99", 6, func(s *report.Stream) time.Duration { return s.Service.Quantile(0.99) })
	service.dashed = true
	p := &plot{
		id: "knee", title: "Latency by throughput", logY: true, format: formatSeconds, xLabel: "achieved responses per second", yLabel: "latency",
		about: "Each dot is a stage or ramp step, in order of offered rate. A hollow dot means that the server did not keep up. " +
			"Service latency excludes waiting in the generator, so it understates delays beyond the knee. The latency axis is logarithmic.",
		series: []series{
			newSeries("intended p99", 2, func(s *report.Stream) time.Duration { return s.Intended.Quantile(0.99) }),
			newSeries("intended p50", 1, func(s *report.Stream) time.Duration { return s.Intended.Quantile(0.5) }), service,
		},
	}
	if r.Knee != nil && r.Knee.Rate > 0 {
		p.rule = &mark{x: r.Knee.Rate, label: "knee " + number(r.Knee.Rate) + "/s"}
		if !r.Knee.Reached() {
			p.rule.label = "knee ≥ " + number(r.Knee.Rate) + "/s"
		}
	}
	p.table = dataTable("Latency by throughput", "achieved/s", number, p)
	s.Charts = []*chart{p.draw()}
	return s
}

// measuredStages returns the stages that had responses, except warm-up, sorted by offered rate.
func measuredStages(r *report.Report) []*report.Stage {
	var all []*report.Stage
	for i := range r.Stages {
		if s := &r.Stages[i]; !s.WarmUp && s.Achieved() > 0 {
			all = append(all, s)
		}
	}
	slices.SortStableFunc(all, func(x, y *report.Stage) int { return cmp.Compare(x.Offered(), y.Offered()) })
	return all
}

func costsSection(r *report.Report) section {
	s := section{ID: "costs", Title: "Cost per claim", Lead: "Costs are per answered claim. They include its completion and background work during the stage. A dash means not measured."}
	t := &table{Caption: "By stage", Words: 1, Head: []string{
		"stage", "server CPU", "database CPU", "generator CPU", "store calls", "claims per store call", "store call time", "RPCs", "claims per RPC", "bytes in", "bytes out", "written", "reads avoided by the filter",
	}}
	for i := range r.Stages {
		stage := &r.Stages[i]
		c, n := &stage.Costs, float64(stage.Counts().Answered)
		if stage.WarmUp || n == 0 {
			continue
		}
		perClaim := func(v float64, format func(float64) string) string {
			if v <= 0 {
				return "–"
			}
			return format(v / n)
		}
		ratio := func(above, below float64, format func(float64) string) string {
			if above <= 0 || below <= 0 {
				return "–"
			}
			return format(above / below)
		}
		micros := func(v float64) string { return number(v*1e6) + " µs" }
		t.add("", stage.Title(), perClaim(c.ServerCPU, micros), perClaim(c.DatabaseCPU, micros), perClaim(c.GeneratorCPU, micros),
			perClaim(c.Trips, number), ratio(n, c.Trips, number), ratio(c.TripSeconds, c.Trips, formatSeconds), perClaim(c.RPCs, number), ratio(n, c.RPCs, number),
			perClaim(c.NetworkIn, format.Size), perClaim(c.NetworkOut, format.Size), perClaim(c.Written, format.Size), ratio(c.Skipped, c.Skipped+c.Read, report.Share))
	}
	if len(t.Rows) == 0 {
		s.Lead, s.Missing = "", "No claim was answered outside the warm-up."
		return s
	}
	s.Tables = []*table{t}
	return s
}
