package html

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
)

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
		fact("memory", format.Size(float64(g.Memory)))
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
