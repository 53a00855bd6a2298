package main

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
)

// TestMain lets the test binary act as the benchmark's child process.
func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == childArgument {
		main()
		return
	}
	os.Exit(m.Run())
}

// An experiment compares configurations, called sides. The first side here has the Bloom filter,
// which lets the store skip the read for a new key. The store starts with 2000 records.
func TestBloomFilterExperimentTurnsTheFilterOnAndOff(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs /proc")
	}
	o := &options{pairs: 1, seconds: 0.1, retained: 2000}
	e := experiment{name: "bloom-filter", build: bloomFilterGain}
	f := &fixture{name: e.name, dir: filepath.Join(t.TempDir(), e.name), opts: o}
	r, err := f.run(t.Context(), e, func(string) {})
	if err != nil {
		t.Fatal(err)
	}
	for _, side := range r.Order {
		if len(r.Samples[side]) != 1 || r.Samples[side][0].Ops == 0 {
			t.Errorf("%s: samples of side %s = %+v, want one with operations", e.name, side, r.Samples[side])
		}
	}
	withFilter := r.Samples[r.Order[0]][0].Extra
	if withFilter[skippedPercent] < 90 || withFilter["filter_keys"] < 2000 {
		t.Errorf("with the filter: %v, want at least 90%% of reads skipped and 2000 keys", withFilter)
	}
	if _, used := r.Samples[r.Order[1]][0].Extra[skippedPercent]; used {
		t.Error("the side without the filter reports skipped reads")
	}
	if err := f.close(); err != nil {
		t.Error(err)
	}
}

func TestChildRejectsAnUnknownRoleOrUnreadableJob(t *testing.T) {
	t.Parallel()
	if _, err := (&job{Role: "nonsense"}).run(t.Context()); err == nil || !strings.Contains(err.Error(), `unknown role "nonsense"`) {
		t.Errorf("error = %v, want the child's report of an unknown role", err)
	}
	if err := child(t.Context(), strings.NewReader("no job\n"), &bytes.Buffer{}); err == nil {
		t.Error("the child accepted a job that is not JSON")
	}
}

// The end of the child's input means that the parent has exited. The job would take an hour.
func TestChildExitsWhenItsParentDoes(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs /proc")
	}
	line, err := json.Marshal(&job{Role: roleSweepWithout, Callers: 1, Seconds: 3600, Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	err = child(t.Context(), bytes.NewReader(append(line, '\n')), &bytes.Buffer{})
	if err == nil || !strings.Contains(err.Error(), "the parent process exited") {
		t.Errorf("error = %v, want it to report the parent's exit", err)
	}
}

// -only takes experiment names and the group summary.
func TestOptionsSelectExperimentsAndRejectInvalidValues(t *testing.T) {
	t.Parallel()
	for only, want := range map[string]string{
		"":            experimentNames(),
		"sweep,fleet": "fleet, sweep",
		"summary":     "production, production-typescript, production-traefik, fleet-full, postgres, postgres-serial, typescript-serial, typescript-light, typescript-postgres, fleet, fleet-tenants, fleet-nginx, fleet-far, embedded, embedded-serial, fleet-embedded, storage-size",
	} {
		o, err := parseOptions([]string{"-only", only}, &bytes.Buffer{})
		if err != nil || o.pairs != 5 {
			t.Fatalf("options = %+v, %v; want the default of 5 pairs", o, err)
		}
		var names []string
		for _, e := range experiments {
			if o.wants(e) {
				names = append(names, e.name)
			}
		}
		if got := strings.Join(names, ", "); got != want {
			t.Errorf("-only %q selects %s, want %s", only, got, want)
		}
	}
	o, err := parseOptions([]string{"-records", "500", "-quick"}, &bytes.Buffer{})
	if err != nil || o.records != 500 || o.pairs != 1 {
		t.Errorf("options = %+v, %v; want 500 records and 1 pair", o, err)
	}
	_, err = parseOptions([]string{"-only", "sweep,,P99", "-pairs", "0", "-seconds", "61", "-retained", "1", "-completed", "0", "-sized", "0", "-pause", "-1s", "-records", "9"}, &bytes.Buffer{})
	for _, wantInError := range []string{`unknown experiment "P99"`, `unknown experiment ""`, "-pairs", "-seconds", "-retained", "-completed", "-sized", "-pause", "-records"} {
		if err == nil || !strings.Contains(err.Error(), wantInError) {
			t.Errorf("error lacks %s: %v", wantInError, err)
		}
	}
}

// Tables (.sst) are immutable, so a copy of a store can share them.
func TestLinkTreeHardLinksTablesAndCopiesOtherFiles(t *testing.T) {
	t.Parallel()
	from, to := t.TempDir(), filepath.Join(t.TempDir(), "copy")
	if err := os.Mkdir(filepath.Join(from, "db"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"db/1.sst": "table", "db/2.log": "log"} {
		if err := os.WriteFile(filepath.Join(from, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if err := linkTree(from, to); err != nil {
		t.Fatal(err)
	}
	same := func(name string) bool {
		a, errA := os.Stat(filepath.Join(from, name))
		b, errB := os.Stat(filepath.Join(to, name))
		if errA != nil || errB != nil {
			t.Fatal(errA, errB)
		}
		return os.SameFile(a, b)
	}
	if !same("db/1.sst") || same("db/2.log") {
		t.Error("want a hard link for the table and a separate copy of the log")
	}
	if text, err := os.ReadFile(filepath.Join(to, "db/2.log")); err != nil || string(text) != "log" {
		t.Errorf("the copied log contains %q, %v; want the original text", text, err)
	}
}

func TestRunInfoParsesRedisVersionAndRejectsTmpfs(t *testing.T) {
	t.Parallel()
	if got := redisVersion("Redis server v=7.0.15 sha=00000000:0 malloc=jemalloc"); got != "7.0.15" {
		t.Errorf("redisVersion = %q, want 7.0.15", got)
	}
	if err := (&runInfo{FileSystem: "tmpfs"}).checkFileSystem(); err == nil {
		t.Error("checkFileSystem accepted tmpfs, where syncs cost nothing")
	}
	if err := (&runInfo{FileSystem: "ext4"}).checkFileSystem(); err != nil {
		t.Error(err)
	}
}

func TestPublishWritesReportChartAndSamplesToResults(t *testing.T) {
	t.Parallel()
	o := &options{out: t.TempDir(), pairs: 1, seconds: 1}
	about := &runInfo{Commit: "abc", Changed: true, Began: time.Unix(0, 0).UTC()}
	one := &ratio.Result{
		Name: "fleet", Order: []string{"a"}, Samples: map[string][]measure.Sample{"a": {{Ops: 10, Seconds: 1}}},
		Comparisons: []ratio.Comparison{{ID: "fleet", Unit: "claims", Ours: "a", Against: "a", Budget: 1}},
	}
	var printed bytes.Buffer
	if err := o.publish(about, []*ratio.Result{one}, &printed); err != nil {
		t.Fatal(err)
	}
	if entries, err := os.ReadDir(o.out); err != nil || len(entries) != 1 {
		t.Errorf("want only results/ in the output directory: %v, %v", entries, err)
	}
	base := filepath.Join(o.out, "results", "19700101-000000")
	for extension, wants := range map[string][]string{
		".md":   {"Commit abc with uncommitted changes", "| fleet | a, claims | a |", "## Throughput", "## Costs"},
		".svg":  {"1.00×"},
		".json": {`"commit": "abc"`, `"fleet"`},
	} {
		file := base + extension
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range wants {
			if !strings.Contains(string(text), want) {
				t.Errorf("%s lacks %q:\n%s", file, want, text)
			}
		}
		if !strings.Contains(printed.String(), file) {
			t.Errorf("the output does not name %s:\n%s", file, &printed)
		}
	}
}

// cancelOn cancels a run when its output contains a text.
type cancelOn struct {
	text   string
	cancel context.CancelFunc
}

func (c cancelOn) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte(c.text)) {
		c.cancel()
	}
	return len(p), nil
}

func TestInterruptedRunReportsFinishedExperiments(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs /proc")
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	o := &options{only: "bloom-filter,sweep", pairs: 1, seconds: 0.1, retained: 2000, completed: 200, binary: os.Args[0], out: t.TempDir()}
	if err := o.measure(ctx, &runInfo{}, t.TempDir(), cancelOn{"bloom-filter took", cancel}); err == nil {
		t.Error("the interrupted run succeeded")
	}
	reports, err := filepath.Glob(filepath.Join(o.out, "results", "*.md"))
	if err != nil || len(reports) != 1 {
		t.Fatalf("reports = %v, %v; want one", reports, err)
	}
	text, err := os.ReadFile(reports[0])
	if err != nil || !bytes.Contains(text, []byte("| bloom-filter |")) || bytes.Contains(text, []byte("| sweep |")) {
		t.Errorf("want a report of bloom-filter alone, got %v:\n%s", err, text)
	}
}
