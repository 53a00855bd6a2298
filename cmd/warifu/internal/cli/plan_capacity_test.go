package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	loadreport "github.com/warifu/warifu/loadtest/report"
	"github.com/warifu/warifu/loadtest/scenario"
	"github.com/warifu/warifu/retention/capacity"
)

// writeLoadReport writes a load test report with one stage: 10,000 claims a second, each of
// which takes 20 µs of CPU. keptUp is whether the server sustained that rate.
func writeLoadReport(t *testing.T, keptUp bool) string {
	t.Helper()
	s, err := scenario.Read(strings.NewReader("name: one\nstreams: [{name: batches, call: unary}]\nstages: [{name: one, for: 10s, rate: 10000}]\n"))
	if err != nil {
		t.Fatal(err)
	}
	rest := 0.01 // cores when idle, so the claims take 2.1 s − 0.1 s of CPU
	r := loadreport.Report{Version: loadreport.Version, Scenario: *s, Server: loadreport.Server{Store: "embedded", Cores: 2, Rest: &rest}}
	r.Stages = []loadreport.Stage{{
		Name: "one", Seconds: 10, KeptUp: keptUp,
		Streams: []loadreport.Stream{{Name: "batches", Offered: 10_000, Tally: loadreport.Tally{
			Arrivals: 100_000, Answered: 100_000, InTime: 100_000, Completed: 100_000, Decisions: map[string]int64{"GRANTED": 100_000},
		}}},
		Costs: loadreport.Costs{ServerCPU: 2.1, RPCs: 200_000, Trips: 2000, TripSeconds: 4, NetworkIn: 3e7, NetworkOut: 2e7},
	}}
	file := filepath.Join(t.TempDir(), "report.json")
	text, err := json.Marshal(&r)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestPlanCapacityValidatesFlagsAndSizesADeployment(t *testing.T) {
	t.Parallel()
	file, overloaded := writeLoadReport(t, true), writeLoadReport(t, false)
	for _, c := range []struct {
		args           string
		code           int
		stdout, stderr string
	}{
		{"", exit.Usage, "", "--from is missing"},
		{"--from nowhere.json --peak 1", exit.Usage, "", "nowhere.json"},
		{"--from " + overloaded + " --peak 100 --retention 1d", exit.Usage, "", "kept up"},
		{"--from " + file, exit.Usage, "", "--peak: 0 claims per second"},
		{"--from " + file, exit.Usage, "", "--retention: 0s"},
		{"--from " + file + " --peak 100 --retention 1d --copies 99 --overhead 0.5", exit.Usage, "", "--copies: 99 is not within 1-15"},
		{"--from " + file + " --peak 100 --retention 1d --duplicates 1", exit.Usage, "", "--duplicates: 1 is out of range"},
		{"--from " + file + " --peak 100 --retention 1d --database-cpu 2e6", exit.Usage, "", "--database-cpu: 2e+06 µs"},
		{"--from " + file + " --peak 100 --retention 1d --spare 1", exit.Usage, "", "--spare: the embedded store has one server"},
		{"--from " + file + " --peak 100 --retention 1d --store tape", exit.Usage, "", "--store: \"tape\""},
		{"--from " + file + " --peak 100 --retention 1d -o xml", exit.Usage, "", "table, json, yaml, markdown"},
		{"--from " + file + " --peak 10000 --retention 23h", exit.OK, "1 × 4 vCPU", ""},
		{"--from " + file + " --peak 100 --retention 1d", exit.OK, "(--clients) was not given", ""},
		{"--from " + file + " --peak 100 --retention 1d --clients -1", exit.Usage, "", "--clients: -1"},
		// The default average is a third of the peak. Records stay for 24 h: the retention (23 h,
		// or twice the window) and one hour of grace. That is 10,000 / 3 × 86,400 records ("keys").
		{"--from " + file + " --peak 10000 --retention 23h", exit.OK, "288000000 keys", ""},
		{"--from " + file + " --peak 10000 --window 11h30m", exit.OK, "288000000 keys", ""},
		{"--from " + file + " --peak 10000 --retention 23h --store postgresql -o markdown", exit.OK, "| servers | 2 × 4 vCPU", ""},
		{"--from " + file + " --peak 10000 --retention 23h --store cockroachdb --database-cpu 60", exit.OK, "nothing here was measured on CockroachDB", ""},
	} {
		t.Run(c.args, func(t *testing.T) {
			t.Parallel()
			runInProcess(append([]string{"plan", "capacity"}, strings.Fields(c.args)...)...).Want(t, c.code, c.stdout, c.stderr)
		})
	}
}

func TestPlanCapacityJSONAndYAMLAgree(t *testing.T) {
	t.Parallel()
	args := strings.Fields("plan capacity --peak 10000 --retention 23h --from " + writeLoadReport(t, true) + " -o")
	var fromJSON capacity.Plan
	if err := json.Unmarshal([]byte(runInProcess(append(args, "json")...).Stdout), &fromJSON); err != nil {
		t.Fatal(err)
	}
	// The report has 2,000 store calls (Trips) for 100,000 claims, so 10,000 claims a second need 200 IOPS.
	if fromJSON.Replicas != 1 || fromJSON.IOPS != 200 || fromJSON.Demand.Peak != 10_000 || len(fromJSON.Sections) < 4 {
		t.Errorf("plan = %+v, want 1 replica, 200 IOPS, a peak of 10000 and at least 4 sections", fromJSON)
	}
	var fromYAML struct {
		Replicas int
		IOPS     float64 `yaml:"iops"`
		Disk     float64 `yaml:"disk_bytes"`
	}
	if err := yaml.Unmarshal([]byte(runInProcess(append(args, "yaml")...).Stdout), &fromYAML); err != nil {
		t.Fatal(err)
	}
	if fromYAML.Replicas != fromJSON.Replicas || fromYAML.IOPS != fromJSON.IOPS || fromYAML.Disk != fromJSON.Disk {
		t.Errorf("YAML plan = %+v, want the values of the JSON plan %+v", fromYAML, fromJSON)
	}
}
