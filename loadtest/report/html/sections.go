package html

import (
	"fmt"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/warifu/warifu/loadtest/report"
)

func newDocument(r *report.Report) *document {
	d := &document{
		Title: "Load test: " + r.Scenario.Name, Description: r.Scenario.Description, Passed: r.Passed(), Verdict: r.Verdict(),
		When: fmt.Sprintf("%s, %s. Run %s, seed %d.", r.Began.UTC().Format("2006-01-02 15:04 UTC"), r.Ended.Sub(r.Began).Round(time.Second), r.RunID, r.Seed),
	}
	for i := range r.Thresholds {
		if t := &r.Thresholds[i]; !t.Held {
			d.Why = append(d.Why, fmt.Sprintf("missed: %s (measured: %s)", t.Text, t.Found()))
		}
	}
	if text := r.Bend(); text != "" {
		d.Why = append(d.Why, text)
	}
	d.Tiles = tiles(r)
	d.Sections = []section{
		stagesSection(r), latencyCurveSection(r), timeSection(r), decisionsSection(r), errorsSection(r), guaranteesSection(r), thresholdsSection(r), faultsSection(r),
		costsSection(r), resourcesSection(r), headroomSection(r), modelSection(r), setupSection(r), caveatsSection(r), reproduceSection(r),
	}
	return d
}

// tiles returns the headline figures. They come from the highest-rate stage in which the server
// kept up. If there is no such stage, they come from the highest-rate stage overall.
func tiles(r *report.Report) []tile {
	steps := measuredStages(r)
	if len(steps) == 0 {
		return nil
	}
	best := steps[len(steps)-1]
	for _, s := range steps {
		if s.KeptUp {
			best = s
		}
	}
	all := best.All()
	scope := "in " + best.Title()
	cpu, note := "–", "not measured"
	if micros, ok := best.Price(best.Costs.ServerCPU); ok {
		cpu, note = number(micros)+" µs", scope
	}
	failed := float64(all.Failed) / float64(max(all.Arrivals, 1))
	return []tile{
		{"Achieved", number(best.Achieved()) + "/s", scope},
		{"Intended p50", report.Took(all.Intended.Quantile(0.5)), scope},
		{"Intended p99", report.Took(all.Intended.Quantile(0.99)), scope},
		{"Server CPU per claim", cpu, note},
		{"Errors", report.Share(failed), scope},
		{"Guarantee violations", number(float64(r.Violations)), "in the whole run"},
	}
}

func guaranteesSection(r *report.Report) section {
	s := section{ID: "promises", Title: "Guarantees", Lead: "The generator checked the responses during the run. Each event must have one winner, " +
		"each replay must match the stored result, and each decision must be consistent with the event's history."}
	if r.Violations == 0 {
		s.Missing = "No violations were found."
		return s
	}
	t := &table{Caption: fmt.Sprintf("The first %d of %s violations", len(r.ViolationsFirst), number(float64(r.Violations))), Words: 5, Head: []string{"time", "stream", "event", "rule", "what happened"}}
	for _, v := range r.ViolationsFirst {
		t.add("bad", formatElapsed(v.At.Seconds()), v.Stream, v.EventID, v.Rule, v.What)
	}
	s.Tables = []*table{t}
	return s
}

func thresholdsSection(r *report.Report) section {
	s := section{ID: "thresholds", Title: "Thresholds"}
	if len(r.Thresholds) == 0 {
		s.Missing = "The scenario sets no thresholds."
		return s
	}
	t := &table{Caption: "Thresholds of the scenario", Words: 1, Head: []string{"threshold", "measured", "result"}}
	for i := range r.Thresholds {
		x := &r.Thresholds[i]
		kind, held := "bad", "MISSED"
		if x.Held {
			kind, held = "good", "pass"
		}
		t.add(kind, x.Text, x.Found(), held)
	}
	s.Tables = []*table{t}
	return s
}

func faultsSection(r *report.Report) section {
	s := section{ID: "faults", Title: "Faults and recovery"}
	if len(r.Faults) == 0 {
		s.Missing = "No faults were injected. The built-in failure-* scenarios start dedicated servers and then kill, pause or slow them."
		return s
	}
	t := &table{Caption: "Injected faults", Words: 2, Head: []string{"fault", "server", "start", "duration", "recovered after"}}
	for i := range r.Faults {
		f := &r.Faults[i]
		kind, recovered, what := "bad", "never", string(f.Kind)
		if f.Recovered != nil {
			kind, recovered = "good", f.Recovered.Round(10*time.Millisecond).String()
		}
		if f.Delay > 0 {
			what += ", each sync " + f.Delay.String() + " longer"
		}
		t.add(kind, what, fmt.Sprint(f.Replica), formatElapsed(f.Began.Seconds()), (f.Ended - f.Began).Round(10*time.Millisecond).String(), recovered)
	}
	s.Tables = []*table{t}
	return s
}

func headroomSection(r *report.Report) section {
	h := r.Headroom()
	s := section{ID: "headroom", Title: "Generator headroom", Notes: h.Reasons}
	switch h.Verdict {
	case report.HeadroomOK:
		s.Lead = "The generator had spare capacity in every measured stage, so the results describe the server."
	case report.HeadroomSuspect:
		s.Lead = "The generator was close to its limits and may have affected some results."
	case report.HeadroomBound:
		s.Lead = "The generator was the bottleneck. Give it a dedicated machine, more cores or more processes, and run the test again."
	}
	if r.Generator.IdleRate > 0 {
		s.Lead += fmt.Sprintf(" Without a server, it can generate %s arrivals per second on one core.", number(r.Generator.IdleRate))
	}
	t := &table{Caption: "By stage", Words: 1, Head: []string{"stage", "cores used", "start delay p50", "p99", "verdict"}}
	for i := range r.Stages {
		stage := &r.Stages[i]
		if stage.WarmUp || stage.Seconds <= 0 {
			continue
		}
		v, all := r.StageHeadroom(stage).Verdict, stage.All()
		kind := map[report.Verdict]string{report.HeadroomOK: "good", report.HeadroomSuspect: "doubtful", report.HeadroomBound: "bad"}[v]
		t.add(kind, stage.Title(), fmt.Sprintf("%.2f of %d", stage.Costs.GeneratorCPU/stage.Seconds, max(1, r.Generator.GOMAXPROCS)*max(1, r.Generator.Processes)),
			report.Took(all.Late.Quantile(0.5)), report.Took(all.Late.Quantile(0.99)), string(v))
	}
	s.Tables = []*table{t}
	return s
}

func reproduceSection(r *report.Report) section {
	s := section{ID: "again", Title: "Reproduce this run", Lead: "Save the scenario below as scenario.yaml, set WARIFU_API_KEY_FILE to your API key file, " +
		"and run this command. The same seed generates the same arrivals, but latencies will differ."}
	file := "scenario.yaml"
	command := []string{"warifu", "loadtest", "run", file, "--seed", fmt.Sprint(r.Seed)}
	if !r.Server.Lab {
		command = append(command, "--url", shellQuoted(r.Server.URL))
	}
	for i := range r.Scenario.Streams {
		if tenant := r.Scenario.Streams[i].Tenant; tenant != "" && !strings.Contains(strings.Join(command, " "), " "+tenant+"=") {
			command = append(command, "--key", tenant+"=FILE")
		}
	}
	if !r.Generator.Loopback && !r.Server.Lab {
		command = append(command, "--allow-host", "HOST")
	}
	s.Command = strings.Join(command, " ")
	text, err := yaml.Marshal(&r.Scenario)
	if err != nil {
		s.Notes = append(s.Notes, "The scenario cannot be written as YAML: "+err.Error())
		return s
	}
	s.SourceName, s.Source = file, string(text)
	return s
}

func shellQuoted(text string) string {
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
