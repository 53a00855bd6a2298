package lab

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/warifu/warifu/loadtest/process"
	"github.com/warifu/warifu/loadtest/scenario"
	"github.com/warifu/warifu/loadtest/scrape"
)

// fakeServerEnv makes the test binary act as `warifu loadtest server`. With the value
// "serves" it listens and serves metrics. With "ends" it listens and then fails.
const fakeServerEnv = "GO_TEST_AS_SERVER"

func TestMain(m *testing.M) {
	if mode := os.Getenv(fakeServerEnv); mode != "" {
		if err := runFakeServer(mode); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	goleak.VerifyTestMain(m)
}

func runFakeServer(mode string) error {
	at := slices.Index(os.Args, "--listen")
	if at < 0 || len(os.Args) < 3 || os.Args[1] != "loadtest" || os.Args[2] != "server" {
		return fmt.Errorf("called with %q", os.Args)
	}
	var lc net.ListenConfig
	l, err := lc.Listen(context.Background(), "tcp", os.Args[at+1])
	if err != nil {
		return err
	}
	_, _ = fmt.Fprintf(os.Stdout, "fake listens on http://%s\n", l.Addr())
	if mode == "ends" {
		return errors.New("out of cheese")
	}
	h := &http.Server{ReadHeaderTimeout: time.Second, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprintf(w, "warifu_build_info{version=\"v1\"} 1\nprocess_cpu_seconds_total 2\nprocess_start_time_seconds %d\n", os.Getpid())
	})}
	return h.Serve(l)
}

// newLab returns a lab of two fake servers, which it has not started. A lab runs the servers
// of a load test. Its Make injects a fault and undoes it, and Spent counts process starts.
func newLab(t *testing.T, mode string, faults ...scenario.Fault) *Lab {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	s := &scenario.Scenario{Lab: &scenario.Lab{Store: "embedded", Replicas: 2}, Faults: faults}
	l, err := New(Config{Scenario: s, Program: self, Env: []string{fakeServerEnv + "=" + mode}, Dir: t.TempDir(), Clock: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func TestLabKillsPausesAndCleansUpItsServers(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("integration tier: needs /proc")
	}
	l := newLab(t, "serves")
	if err := l.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	before, err := l.Scrape(t.Context())
	if err != nil || before.CPU != 4 {
		t.Fatalf("metrics %+v, %v; want 4 CPU seconds, 2 from each server", before, err)
	}
	spent, err := l.Spent()
	if err != nil || spent.Starts != 2 {
		t.Errorf("Spent = %+v, %v; want 2 starts", spent, err)
	}
	kill := &scenario.Fault{Kind: scenario.FaultKillReplica, Replica: 1, For: time.Millisecond}
	if err := l.Make(t.Context(), kill); err != nil {
		t.Fatal(err)
	}
	after, err := l.Scrape(t.Context())
	if err != nil || after.Started == before.Started {
		t.Errorf("metrics after a kill %+v, %v; want a start time that differs from %+v", after, err, before)
	}
	if spent, err := l.Spent(); err != nil || spent.Starts != 3 {
		t.Errorf("Spent after a kill = %+v, %v; want 3 starts", spent, err)
	}
	checkPauseAndResume(t, l)
	client := &http.Client{Transport: l.Balance(http.DefaultTransport)}
	for range 4 {
		res, err := client.Get(l.URL())
		if err != nil {
			t.Fatal(err)
		}
		_ = res.Body.Close()
	}
	client.CloseIdleConnections()
	http.DefaultClient.CloseIdleConnections()
	closeAndCheckCleanup(t, l)
}

func checkPauseAndResume(t *testing.T, l *Lab) {
	t.Helper()
	r := l.replicas[0]
	if err := r.pause(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := l.Scrape(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("scrape of a paused server: %v, want a timeout", err)
	}
	if err := r.resume(); err != nil {
		t.Fatal(err)
	}
	if _, err := l.Scrape(t.Context()); err != nil {
		t.Error(err)
	}
}

func closeAndCheckCleanup(t *testing.T, l *Lab) {
	t.Helper()
	pid, _ := l.replicas[0].processInfo()
	if err := l.Close(); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(l.dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("stat of the lab's directory after Close: %v, want ErrNotExist", err)
	}
	if _, err := process.CPUSeconds(pid); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("reading the server process after Close: %v, want ErrNotExist", err)
	}
	l.client.CloseIdleConnections()
}

func TestFaultIsUndoneWhenTheRunIsCanceled(t *testing.T) {
	t.Parallel()
	l := newLab(t, "serves")
	if err := l.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	for _, kind := range []scenario.FaultKind{scenario.FaultKillReplica, scenario.FaultPauseReplica} {
		if err := l.Make(canceled, &scenario.Fault{Kind: kind, For: time.Hour}); err != nil {
			t.Errorf("%s: %v", kind, err)
		}
		if _, err := l.Scrape(t.Context()); err != nil {
			t.Errorf("after %s: %v", kind, err)
		}
	}
	closeAndCheckCleanup(t, l)
}

func TestServerExitIsReportedWithItsOutput(t *testing.T) {
	t.Parallel()
	l := newLab(t, "ends")
	err := l.Start(t.Context())
	if err == nil { // Start returned before the server exited
		for l.replicas[0].mu.process.Ended() == nil {
			if _, err := l.Scrape(t.Context()); err == nil {
				t.Fatal("scrape of a failing server succeeded")
			}
		}
		err = l.Close()
	}
	if err == nil || !strings.Contains(err.Error(), "out of cheese") {
		t.Errorf("error = %v, want it to contain the server's output", err)
	}
	l.client.CloseIdleConnections()
}

func TestFailedStartLeavesNoFiles(t *testing.T) {
	t.Parallel()
	l := newLab(t, "serves")
	l.config.Program = filepath.Join(t.TempDir(), "not-there")
	if err := l.Start(t.Context()); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Start = %v, want ErrNotExist", err)
	}
	if left, err := os.ReadDir(l.config.Dir); err != nil || len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

// Each fault lasts 5 s. Two faults of one process must be at least 2 s apart, so that it can
// restart. Faults of different processes may overlap.
func TestNewRejectsOverlappingFaultsAndUnsupportedScenarios(t *testing.T) {
	t.Parallel()
	kill, pause, slow, restart := scenario.FaultKillReplica, scenario.FaultPauseReplica, scenario.FaultSlowDisk, scenario.FaultRestartDatabase
	faultAt := func(kind scenario.FaultKind, seconds, replica int) scenario.Fault {
		return scenario.Fault{Kind: kind, At: time.Duration(seconds) * time.Second, For: 5 * time.Second, Replica: replica, Delay: time.Millisecond}
	}
	overMaxDelay := faultAt(slow, 0, 0)
	overMaxDelay.Delay = commitDelayMax + 1
	for _, c := range []struct {
		name   string
		store  string
		faults []scenario.Fault
		tenant string
		want   string // in the error; empty: none
	}{
		{name: "consecutive faults", store: "embedded", faults: []scenario.Fault{faultAt(kill, 0, 0), faultAt(pause, 7, 0), faultAt(slow, 14, 0)}},
		{name: "two servers at once", store: "postgresql", faults: []scenario.Fault{faultAt(kill, 0, 0), faultAt(kill, 0, 1), faultAt(restart, 0, 0)}},
		{name: "overlapping faults of one server", store: "postgresql", faults: []scenario.Fault{faultAt(pause, 3, 1), faultAt(kill, 0, 1)}, want: "faults 1 and 2"},
		{name: "second kill before the server has restarted", store: "postgresql", faults: []scenario.Fault{faultAt(kill, 0, 1), faultAt(kill, 6, 1)}, want: "faults 1 and 2"},
		{name: "overlapping faults of the database", store: "postgresql", faults: []scenario.Fault{faultAt(restart, 0, 0), faultAt(slow, 1, 1)}, want: "faults 1 and 2"},
		{name: "slow embedded disk while its server is killed", store: "embedded", faults: []scenario.Fault{faultAt(kill, 0, 0), faultAt(slow, 1, 0)}, want: "faults 1 and 2"},
		{name: "delay above PostgreSQL's maximum", store: "postgresql", faults: []scenario.Fault{overMaxDelay}, want: "100ms"},
		{name: "embedded store has no maximum delay", store: "embedded", faults: []scenario.Fault{overMaxDelay}},
		{name: "stream with its own tenant", store: "embedded", tenant: "acme", want: "only one"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			_, err := New(Config{Program: "x", Clock: time.Now, Scenario: &scenario.Scenario{
				Lab: &scenario.Lab{Store: c.store, Replicas: 2}, Faults: c.faults, Streams: []scenario.Stream{{Name: "s", Tenant: c.tenant}},
			}})
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Errorf("error = %v, want %q", err, c.want)
			}
		})
	}
	if _, err := New(Config{}); err == nil {
		t.Error("an empty configuration is accepted")
	}
}

// Reflection covers every field, so a new one must be either summed or listed as shared.
func TestMergeSamplesSumsAllButSharedMetrics(t *testing.T) {
	t.Parallel()
	shared := []string{"Disk", "Log", "Records", "Cores"} // all replicas observe the same resource, so the maximum counts
	var a, b scrape.Sample
	x, y := reflect.ValueOf(&a).Elem(), reflect.ValueOf(&b).Elem()
	for i := range x.NumField() {
		if x.Field(i).Kind() == reflect.Float64 {
			x.Field(i).SetFloat(float64(10 + i))
			y.Field(i).SetFloat(float64(100 + i))
		}
	}
	a.Version = "v1"
	before := a
	got := mergeSamples([]*scrape.Sample{&a, &b})
	sum := reflect.ValueOf(got).Elem()
	for i := range sum.NumField() {
		name, want := sum.Type().Field(i).Name, float64(110+2*i)
		if slices.Contains(shared, name) {
			want = float64(100 + i)
		}
		if sum.Field(i).Kind() == reflect.Float64 && sum.Field(i).Float() != want {
			t.Errorf("%s is %v, want %v", name, sum.Field(i).Float(), want)
		}
	}
	if a != before || got.Version != "v1" {
		t.Errorf("version %q, input modified %v; want v1 and false", got.Version, a != before)
	}
}
