package html

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/warifu/warifu/loadtest/measured"
	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
	"github.com/warifu/warifu/retention/capacity"
	"github.com/warifu/warifu/retention/capacity/model"
)

// setupSection describes the builds, the machine and the scenario.
func setupSection(r *report.Report) section {
	g, v := &r.Generator, &r.Server
	facts := &table{Caption: "Build and machine", Words: 2}
	fact := func(name, value string) { facts.add("", name, cmp.Or(value, "unknown")) }
	fact("server", strings.TrimSpace(v.URL+" "+v.Version))
	fact("store", v.Store)
	fact("server cores", formatCores(v.Cores))
	if v.Rest != nil {
		fact("idle server CPU", fmt.Sprintf("%.3f cores", *v.Rest))
	} else {
		fact("idle server CPU", "not measured")
	}
	fact("generator", strings.TrimSpace(g.Version+" "+g.Commit))
	fact("Go version and platform", strings.TrimSpace(g.Go+" "+g.OS))
	fact("kernel", g.Kernel)
	fact("processor", g.CPU)
	fact("generator cores", fmt.Sprintf("%d, GOMAXPROCS %d, %d process(es)", g.Cores, g.GOMAXPROCS, g.Processes))
	if g.Memory > 0 {
		fact("memory", report.Bytes(float64(g.Memory)))
	}
	if g.Loopback {
		fact("colocation", "generator and server share a machine, over loopback")
	} else {
		fact("colocation", "the server is at another address")
	}
	load := "The load is open-loop: the generator sends claims on schedule, without waiting for earlier responses."
	return section{ID: "setting", Title: "Test setup", Lead: load, Tables: []*table{facts, streamConfigTable(&r.Scenario), stageConfigTable(&r.Scenario)}}
}

func formatCores(n int) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprint(n)
}

func streamConfigTable(s *scenario.Scenario) *table {
	t := &table{Caption: "Streams", Words: 10, Head: []string{"stream", "tenant", "consumer", "call", "work", "rate", "events", "duplicates", "sizes", "limits"}}
	for i := range s.Streams {
		x := &s.Streams[i]
		rate, events, duplicates, bound := fmt.Sprintf("share %v, %s", x.Share, x.Arrivals), string(x.Keys), "–", fmt.Sprintf("%d in flight", x.InFlightMax)
		if x.Rate > 0 {
			rate = fmt.Sprintf("%s/s, %s", number(x.Rate), x.Arrivals)
		}
		if x.Space > 0 {
			events += " of " + number(float64(x.Space))
		}
		if x.Duplicates.Share > 0 {
			duplicates = fmt.Sprintf("%s within %v", report.Share(x.Duplicates.Share), x.Duplicates.Lag)
		}
		if x.Call == scenario.CallBatch {
			bound = fmt.Sprintf("%d senders of %d claims, linger %v", x.Senders, x.BatchMax, x.Linger)
		}
		work := string(x.Work)
		if x.HandlerTime > 0 {
			work += fmt.Sprintf(", handlers take %v", x.HandlerTime)
		}
		t.add("", x.Name, x.Tenant, x.Consumer, string(x.Call), work, rate, events, duplicates, sizes(x), bound)
	}
	return t
}

func sizes(x *scenario.Stream) string {
	size := func(n *int) int {
		if n == nil {
			return 0
		}
		return *n
	}
	return fmt.Sprintf("ID %d, digest %d, result %d bytes", x.EventIDBytes, size(x.DigestBytes), size(x.ResultBytes))
}

func stageConfigTable(s *scenario.Scenario) *table {
	t := &table{Caption: "Stages", Words: 3, Head: []string{"stage", "duration", "rate"}}
	for i := range s.Stages {
		x := &s.Stages[i]
		rate := "set per stream"
		switch {
		case x.Ramp != nil:
			rate = fmt.Sprintf("%s to %s/s in %d steps, %d more around the knee", number(x.Ramp.From), number(x.Ramp.To), x.Ramp.Steps, x.Ramp.Refines())
		case x.OfKnee > 0:
			rate = fmt.Sprintf("%v × the knee", x.OfKnee)
		case x.Rate > 0:
			rate = number(x.Rate) + "/s"
		}
		if x.WarmUp {
			rate += " (warm-up, not counted)"
		}
		t.add("", x.Name, x.For.String(), rate)
	}
	k := &s.Knee
	t.Caption = fmt.Sprintf("Stages (keeping up means at least %s answered in time and an intended p99 of at most %v)", report.Share(k.Achieved), k.P99)
	return t
}

// modelSection shows the capacity model that was fitted to the run.
func modelSection(r *report.Report) section {
	s := section{ID: "model", Title: "Capacity model", Lead: "'warifu plan capacity' uses this model and shows the full calculation."}
	m, err := measured.Of(r)
	if err != nil {
		s.Lead, s.Missing = "", "The model could not be fitted: "+err.Error()+"."
		return s
	}
	if c, err := model.FitCost(m.Points, m.Rest, ""); err == nil {
		s.Notes = append(s.Notes, costText(&c))
	} else {
		s.Notes = append(s.Notes, "The CPU model could not be fitted: "+err.Error())
	}
	if m.Cores > 0 {
		p, err := capacity.Knee(m, m.Cores)
		if err == nil {
			s.Notes = append(s.Notes, fmt.Sprintf("Extrapolated: the server's %s cores saturate at %s claims/s (%s to %s), which is %.1f times the highest measured rate. The model considers only CPU.",
				number(m.Cores), number(p.Rate), number(p.Low), number(p.High), p.Extrapolated))
			s.Notes = append(s.Notes, p.Notes...)
		}
	}
	if g := m.Growth; g != nil {
		basis := "fitted across compactions"
		if g.Settled {
			basis = "measured after compaction"
		}
		s.Notes = append(s.Notes, fmt.Sprintf("Disk: %s plus %.0f bytes per record (%s, up to %s records).", report.Bytes(max(0, g.Line.Intercept)), g.Line.Slope, basis, number(g.KeysMost)))
	} else {
		s.Notes = append(s.Notes, "Disk: usage was not measured, or did not grow with the number of records.")
	}
	return s
}

func costText(c *model.Cost) string {
	text := fmt.Sprintf("Server CPU: %.3f cores when idle + %.1f µs per claim", c.Idle, c.Claim*1e6)
	if c.Batch > 0 {
		text += fmt.Sprintf(" + %.1f µs for each of the %s", c.Batch*1e6, c.By)
	}
	if !c.Determined {
		return text + ". There are too few data points to estimate the error."
	}
	return text + fmt.Sprintf("; residuals of ± %.3f cores over %d windows.", c.Spread, len(c.Residuals))
}

// soakDurationMin is the shortest run that shows long-term effects.
const soakDurationMin = time.Hour

// caveatsSection lists the limitations of the results.
func caveatsSection(r *report.Report) section {
	s := section{ID: "caveats", Title: "Caveats"}
	addIf := func(when bool, text string) {
		if when {
			s.Notes = append(s.Notes, text)
		}
	}
	lost := int64(0)
	warm := false
	for i := range r.Stages {
		counts := r.Stages[i].Counts()
		lost += counts.Failed + counts.Unstarted
		warm = warm || r.Stages[i].WarmUp
	}
	addIf(r.Interrupted, "The run was interrupted, so its last stage is shorter than the scenario specifies.")
	addIf(true, "Results vary between runs, especially the 99th percentile on shared cores. Run the test at least three times before you quote a figure.")
	addIf(r.Generator.Loopback, "The generator and the server shared a machine. They competed for CPU, and there was no network latency between them.")
	addIf(!warm, "There was no warm-up stage, so the results include connection setup and cold caches.")
	addIf(lost > 0, "Failed and unstarted arrivals count toward intended latency with the time that they waited. They do not count toward service latency.")
	addIf(r.Server.Store == "postgresql", "These results are for PostgreSQL and do not apply to CockroachDB.")
	addIf(hasNetworkBytes(r), "Bytes in and out cover the whole Linux network namespace, including other traffic. Over loopback, each figure includes both directions.")
	for _, gap := range unmeasured(r) {
		s.Notes = append(s.Notes, "Not measured: "+gap)
	}
	return s
}

func hasNetworkBytes(r *report.Report) bool {
	return slices.ContainsFunc(r.Stages, func(s report.Stage) bool { return s.Costs.NetworkIn > 0 })
}

// unmeasured lists the aspects of capacity that the run did not measure.
func unmeasured(r *report.Report) []string {
	var all []string
	addIf := func(when bool, text string) {
		if when {
			all = append(all, text)
		}
	}
	addIf(r.Knee == nil, "the knee (the highest sustainable rate), because the scenario has no ramp.")
	addIf(r.Knee != nil && !r.Knee.Reached(), "the knee, because the server kept up with the whole ramp. Stages that are multiples of the knee used its lower bound.")
	addIf(len(r.Usage) == 0, "server resources, because the server's metrics were not read.")
	addIf(len(r.Settled) == 0, "disk usage after compaction, because no stage sets settle.")
	addIf(len(r.Faults) == 0, "failure recovery, because no fault was injected.")
	addIf(r.Ended.Sub(r.Began) < soakDurationMin, "long-term growth, compaction and sweeps, because the run was shorter than an hour.")
	addIf(true, "which resource is the bottleneck. Profile the server at the knee. For allocations per operation, run `make bench`.")
	addIf(true, "scaling with the number of cores or servers. Compare runs with different setups.")
	addIf(true, "prices, and limits on tenants, keys and batches.")
	return all
}
