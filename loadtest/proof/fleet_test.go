package proof_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/measured"
	"github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
	"github.com/warifu/warifu/loadtest/scenarios"
	"github.com/warifu/warifu/retention/capacity"
)

// fleet is a number of SDK clients and their total rate. The calibration contains no such load.
type fleet struct {
	clients int
	rate    float64
}

func (f fleet) name() string { return fmt.Sprintf("fleet-%d", f.clients) }

// The first fleet sends large batches on streams, and the second tiny ones. The clients of the
// third are too slow to open streams.
var fleets = []fleet{{clients: 8, rate: 5000}, {clients: 64, rate: 2500}, {clients: 150, rate: 1000}}

// The capacity model is fitted to a load test without the fleets' stages, and gets only each fleet's size
// and rate. In the long form (`make proof`), it must predict their CPU use within cpuTolerance. The short
// form only requires a positive prediction.
func TestModelPredictsFleetCPU(t *testing.T) {
	program := buildOrSkip(t)
	stores := []string{capacity.StoreEmbedded, capacity.StorePostgreSQL}
	if !longForm {
		t.Parallel()
		stores = stores[:1]
	}
	for _, store := range stores {
		t.Run(store, func(t *testing.T) {
			r := runScenario(t, fleetScenario(t, store), program, "loadtest", "run")
			saveReport(t, store, r)
			calibration := *r
			calibration.Stages = slices.DeleteFunc(slices.Clone(r.Stages), func(s report.Stage) bool { return strings.HasPrefix(s.Name, "fleet-") })
			m, err := measured.Of(&calibration)
			must(t, err)
			for _, f := range fleets {
				f.check(t, m, r.Stages)
			}
		})
	}
}

func (f fleet) check(t *testing.T, m *capacity.Measurement, stages []report.Stage) {
	t.Helper()
	var seconds, claims, calls, server, database float64
	for i := range stages {
		if s := &stages[i]; !s.WarmUp && strings.HasPrefix(s.Name, f.name()+"-") {
			seconds, claims, calls = seconds+s.Seconds, claims+float64(s.Counts().Answered), calls+s.Costs.RPCs
			server, database = server+s.Costs.ServerCPU, database+s.Costs.DatabaseCPU
		}
	}
	// One server must take the whole load, as it did in the run.
	plan, err := capacity.Of(capacity.Demand{Peak: claims / seconds, Clients: f.clients, Retention: time.Hour, VCPUsPerReplica: 64, Spare: new(0)}, m)
	must(t, err)
	planned := map[string]float64{}
	for _, section := range plan.Sections {
		for _, figure := range section.Figures {
			planned[figure.Name] = figure.Value
		}
	}
	t.Logf("%s: %.0f claims/s; %.2f calls per claim, predicted %.2f", f.name(), claims/seconds, calls/claims, planned["calls_per_claim"])
	checkPrediction(t, f.name()+", server cores", planned["peak_cpu"], server/seconds, cpuTolerance)
	if m.Store != capacity.StoreEmbedded {
		checkPrediction(t, f.name()+", database cores", planned["database_cores"], database/seconds, cpuTolerance)
	}
}

// fleetScenario shortens the stages of the built-in calibrate scenario and puts the fleets between
// them. Three fixed rates stand in for the ramp.
func fleetScenario(t *testing.T, store string) string {
	t.Helper()
	file, err := scenarios.Open("calibrate")
	must(t, err)
	calibrate, err := scenario.Read(file)
	must(t, err)
	must(t, file.Close())
	steps := slices.DeleteFunc(calibrate.Stages, func(s scenario.Stage) bool { return s.Rate == 0 || s.WarmUp })
	steps = steps[:12] // three rates for each of four kinds of traffic; the others overload two cores
	// Insert one of the fixed rates after every four steps.
	for i, rate := range []float64{4000, 12_000, 36_000} {
		steps = slices.Insert(steps, 5*i+4, scenario.Stage{Name: "ramp", Rate: rate})
	}
	// A step may end 150 ms behind, as one of calibrate's stages may.
	steps, length, scale, rule := slices.Repeat(steps, 2), 900*time.Millisecond, 1.0, "{achieved: 0.83, p99: 500ms}"
	if !longForm { // other tests share the cores, so there is no speed target
		steps, length, scale, rule = steps[:6], 500*time.Millisecond, 0.2, "{achieved: 0.01, p99: 1h}"
	}
	var text strings.Builder
	fmt.Fprintf(&text, "name: fleets\nlab: {store: %s}\nknee: %s\nthresholds: [violations == 0]\nstages:\n", store, rule)
	stagesOf := map[string][]string{}
	add := func(stream string, rate float64, length time.Duration, warmUp bool) {
		name := fmt.Sprintf("%s-%d", stream, len(stagesOf[stream]))
		stagesOf[stream] = append(stagesOf[stream], name)
		fmt.Fprintf(&text, "- {name: %s, for: %s, rate: %.0f, warm_up: %t}\n", name, length, rate*scale, warmUp)
	}
	largest := fleets[len(fleets)-1]
	add(largest.name(), largest.rate, length, true) // every client connects and fetches the policy
	for i, step := range steps {
		at := slices.IndexFunc(calibrate.Streams, func(s scenario.Stream) bool { return s.RunsIn(step.Name) })
		s := &calibrate.Streams[at]
		if s.Clients > 4 { // these would spend much of a short step opening their streams
			add(s.Name, step.Rate, length/2, true)
		}
		add(s.Name, step.Rate, length, false)
		if i%2 == 0 {
			f := fleets[i/2%len(fleets)]
			add(f.name(), f.rate, length/2, true) // busy clients open their streams
			add(f.name(), f.rate, length, false)
		}
	}
	streams := calibrate.Streams
	for _, f := range fleets {
		streams = append(streams, scenario.Stream{Name: f.name(), Call: scenario.CallSDK, Clients: f.clients, Duplicates: streams[0].Duplicates})
	}
	text.WriteString("streams:\n")
	for i := range streams {
		s := &streams[i]
		fmt.Fprintf(&text, "- {name: %s, call: %s, clients: %d, in_flight_max: %d, batch_max: %d, duplicates: {share: %v}, stages: [%s]}\n",
			s.Name, s.Call, s.Clients, s.InFlightMax, s.BatchMax, s.Duplicates.Share, strings.Join(stagesOf[s.Name], ", "))
	}
	return text.String()
}
