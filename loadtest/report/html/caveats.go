package html

import (
	"slices"
	"time"

	"github.com/warifu/warifu/loadtest/report"
)

// soakDurationMin is the shortest run that shows long-term effects.
const soakDurationMin = time.Hour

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
	addIf(true, "which resource is the bottleneck. Profile the server at the knee.")
	addIf(true, "scaling with the number of cores or servers. Compare runs with different setups.")
	addIf(true, "prices, and limits on tenants, keys and batches.")
	return all
}
