package html

import (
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

// setting is what was run, where.
func setting(r *report.Report) section {
	g, v := &r.Generator, &r.Server
	facts := &table{Caption: "Build and machine", Words: 2}
	fact := func(name, value string) { facts.add("", name, orUnknown(value)) }
	fact("server", strings.TrimSpace(v.URL+" "+v.Version))
	fact("store", v.Store)
	fact("server's cores", cores0(v.Cores))
	if v.Rest != nil {
		fact("server at rest", fmt.Sprintf("%.3f cores", *v.Rest))
	} else {
		fact("server at rest", "not measured")
	}
	fact("generator", strings.TrimSpace(g.Version+" "+g.Commit))
	fact("Go, system", strings.TrimSpace(g.Go+" "+g.OS))
	fact("kernel", g.Kernel)
	fact("processor", g.CPU)
	fact("generator's cores", fmt.Sprintf("%d, GOMAXPROCS %d, %d process(es)", g.Cores, g.GOMAXPROCS, g.Processes))
	if g.Memory > 0 {
		fact("memory", report.Bytes(float64(g.Memory)))
	}
	if g.Loopback {
		fact("colocation", "generator and server share a machine, over loopback")
	} else {
		fact("colocation", "the server is at another address")
	}
	load := "Open loop: claims are sent when they are due, whatever has been answered."
	return section{ID: "setting", Title: "What was run", Lead: load, Tables: []*table{facts, streamsOf(&r.Scenario), stagesOf(&r.Scenario)}}
}

func cores0(n int) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprint(n)
}

func streamsOf(s *scenario.Scenario) *table {
	t := &table{Caption: "Streams", Words: 10, Head: []string{"stream", "tenant", "consumer", "call", "work", "rate", "events", "duplicates", "sizes", "bounds"}}
	for i := range s.Streams {
		x := &s.Streams[i]
		rate, events, again, bound := fmt.Sprintf("share %v, %s", x.Share, x.Arrivals), string(x.Keys), "–", fmt.Sprintf("%d in flight", x.InFlightMax)
		if x.Rate > 0 {
			rate = fmt.Sprintf("%s/s, %s", number(x.Rate), x.Arrivals)
		}
		if x.Space > 0 {
			events += " of " + number(float64(x.Space))
		}
		if x.Duplicates.Share > 0 {
			again = fmt.Sprintf("%s within %v", report.Share(x.Duplicates.Share), x.Duplicates.Lag)
		}
		if x.Call == scenario.CallBatch {
			bound = fmt.Sprintf("%d senders of %d claims, linger %v", x.Senders, x.BatchMax, x.Linger)
		}
		work := string(x.Work)
		if x.HandlerTime > 0 {
			work += fmt.Sprintf(", handlers take %v", x.HandlerTime)
		}
		t.add("", x.Name, x.Tenant, x.Consumer, string(x.Call), work, rate, events, again, sizes(x), bound)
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

func stagesOf(s *scenario.Scenario) *table {
	t := &table{Caption: "Stages", Words: 3, Head: []string{"stage", "for", "rate"}}
	for i := range s.Stages {
		x := &s.Stages[i]
		rate := "the streams' own"
		switch {
		case x.Ramp != nil:
			rate = fmt.Sprintf("%s to %s/s in %d steps, %d more around the knee", number(x.Ramp.From), number(x.Ramp.To), x.Ramp.Steps, x.Ramp.Refines())
		case x.OfKnee > 0:
			rate = fmt.Sprintf("%v × the knee", x.OfKnee)
		case x.Rate > 0:
			rate = number(x.Rate) + "/s"
		}
		if x.WarmUp {
			rate += ", to warm up: it does not count"
		}
		t.add("", x.Name, x.For.String(), rate)
	}
	k := &s.Knee
	t.Caption = fmt.Sprintf("Stages; keeping up is %s answered in time and an intended p99 of at most %v", report.Share(k.Achieved), k.P99)
	return t
}

// fitted is what the model makes of the run.
func fitted(r *report.Report) section {
	s := section{ID: "model", Title: "Model", Lead: "For 'warifu plan capacity', which shows all arithmetic."}
	m, err := measured.Of(r)
	if err != nil {
		s.Lead, s.Missing = "", "Not fitted: "+err.Error()+"."
		return s
	}
	if c, err := model.FitCost(m.Points, m.Rest, ""); err == nil {
		s.Notes = append(s.Notes, costText(&c))
	} else {
		s.Notes = append(s.Notes, "CPU does not fit: "+err.Error())
	}
	if m.Cores > 0 {
		p, err := capacity.Knee(m, m.Cores)
		if err == nil {
			s.Notes = append(s.Notes, fmt.Sprintf("Extrapolated: the server's %s cores are full at %s claims/s (%s to %s), %.1f times the highest window that was measured. It knows no limit but CPU.",
				number(m.Cores), number(p.Rate), number(p.Low), number(p.High), p.Extrapolated))
			s.Notes = append(s.Notes, p.Notes...)
		}
	}
	if g := m.Growth; g != nil {
		basis := "through the sawtooth of compaction"
		if g.Settled {
			basis = "settled"
		}
		s.Notes = append(s.Notes, fmt.Sprintf("Disk: %s and %.0f bytes a record (%s, up to %s records).", report.Bytes(max(0, g.Line.Intercept)), g.Line.Slope, basis, number(g.KeysMost)))
	} else {
		s.Notes = append(s.Notes, "Disk: it did not grow with the records while this ran, or neither is known.")
	}
	return s
}

func costText(c *model.Cost) string {
	text := fmt.Sprintf("CPU of the server: %.3f cores at rest + %.1f µs a claim", c.Idle, c.Claim*1e6)
	if c.Batch > 0 {
		text += fmt.Sprintf(" + %.1f µs for each of the %s", c.Batch*1e6, c.By)
	}
	if !c.Determined {
		return text + ". As many points as unknowns: there are no residuals."
	}
	return text + fmt.Sprintf("; residuals of ± %.3f cores over %d windows.", c.Spread, len(c.Residuals))
}

// soakLeast is what is called one.
const soakLeast = time.Hour

// caveats says what to make of the figures, and what nobody measured.
func caveats(r *report.Report) section {
	s := section{ID: "caveats", Title: "Caveats, and what was not measured"}
	say := func(when bool, text string) {
		if when {
			s.Notes = append(s.Notes, text)
		}
	}
	lost := int64(0)
	warm := false
	for i := range r.Stages {
		of := r.Stages[i].Counts()
		lost += of.Failed + of.Unstarted
		warm = warm || r.Stages[i].WarmUp
	}
	say(r.Interrupted, "The run was interrupted: its last stage is shorter than the scenario's.")
	say(true, "One run is no distribution. Repeat it at least three times before a figure is quoted, above all a 99th percentile on cores that others use too.")
	say(r.Generator.Loopback, "Generator and server share the machine: both slow each other down, and the network between them is none.")
	say(!warm, "There was no warm-up: first connections, an empty cache and a cold CPU are in the figures.")
	say(lost > 0, "Arrivals that failed or were never started are in intended latency with the time they had waited; they are not in service latency.")
	say(r.Server.Store == "postgresql", "PostgreSQL is not CockroachDB: nothing of this was measured there.")
	say(network(r), "Bytes in and out are those of the whole network namespace, as Linux counts them: others' traffic is in them, and over loopback each is both directions together.")
	for _, gap := range gaps(r) {
		s.Notes = append(s.Notes, "Not measured: "+gap)
	}
	return s
}

// network says whether bytes were counted.
func network(r *report.Report) bool {
	return slices.ContainsFunc(r.Stages, func(s report.Stage) bool { return s.Costs.NetworkIn > 0 })
}

// gaps are the points of a capacity report that this run says nothing of.
func gaps(r *report.Report) []string {
	var all []string
	say := func(when bool, text string) {
		if when {
			all = append(all, text)
		}
	}
	say(r.Knee == nil, "where throughput bends: there was no ramp.")
	say(len(r.Usage) == 0, "what the server used: its metrics were not read.")
	say(len(r.Settled) == 0, "what the store takes once its compactions are done: no stage had settle.")
	say(len(r.Faults) == 0, "failures: no fault was made.")
	say(r.Ended.Sub(r.Began) < soakLeast, "growth, compaction and sweeps over hours: this is no soak.")
	say(true, "which resource binds: take a profile of the server at the knee. Allocations of an operation: `go run ./loadtest/bench`.")
	say(true, "scaling with cores or servers: every run has one number of them. Compare runs.")
	say(true, "limits of tenants, keys and batches, and prices.")
	return all
}
