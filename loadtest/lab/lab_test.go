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

// asServer has the test binary behave as the program does with a hidden command: it
// listens and has metrics. Its value "ends" has it end by itself.
const asServer = "GO_TEST_AS_SERVER"

func TestMain(m *testing.M) {
	if how := os.Getenv(asServer); how != "" {
		if err := serve(how); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	goleak.VerifyTestMain(m)
}

func serve(how string) error {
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
	if how == "ends" {
		return errors.New("out of cheese")
	}
	h := &http.Server{ReadHeaderTimeout: time.Second, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprintf(w, "warifu_build_info{version=\"v1\"} 1\nprocess_cpu_seconds_total 2\nprocess_start_time_seconds %d\n", os.Getpid())
	})}
	return h.Serve(l)
}

func newLab(t *testing.T, how string, faults ...scenario.Fault) *Lab {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	s := &scenario.Scenario{Lab: &scenario.Lab{Store: "embedded", Replicas: 2}, Faults: faults}
	l, err := New(Config{Scenario: s, Program: self, Env: []string{asServer + "=" + how}, Dir: t.TempDir(), Clock: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// TestLife: a server that was killed comes back where it was, one that was paused
// answers what it was asked meanwhile, and nothing is left in the end.
func TestLife(t *testing.T) {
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
		t.Fatalf("metrics %+v, %v; want those of two servers", before, err)
	}
	spent, err := l.Spent()
	if err != nil || spent.Starts != 2 {
		t.Errorf("spent %+v, %v", spent, err)
	}
	kill := &scenario.Fault{Kind: scenario.FaultKillReplica, Replica: 1, For: time.Millisecond}
	if err := l.Make(t.Context(), kill); err != nil {
		t.Fatal(err)
	}
	after, err := l.Scrape(t.Context())
	if err != nil || after.Started == before.Started {
		t.Errorf("metrics after a kill %+v, %v; before %+v", after, err, before)
	}
	if spent, err := l.Spent(); err != nil || spent.Starts != 3 {
		t.Errorf("spent %+v, %v", spent, err)
	}
	pauseLife(t, l)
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
	closeLab(t, l)
}

func pauseLife(t *testing.T, l *Lab) {
	t.Helper()
	r := l.replicas[0]
	if err := r.pause(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := l.Scrape(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a paused server answers: %v", err)
	}
	if err := r.resume(); err != nil {
		t.Fatal(err)
	}
	if _, err := l.Scrape(t.Context()); err != nil {
		t.Error(err)
	}
}

func closeLab(t *testing.T, l *Lab) {
	t.Helper()
	pid, _ := l.replicas[0].processInfo()
	if err := l.Close(); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(l.dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the folder is still there: %v", err)
	}
	if _, err := process.CPUSeconds(pid); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the server is still there: %v", err)
	}
	l.client.CloseIdleConnections()
}

// TestUndoes: a fault is undone when the run ends before it is over.
func TestUndoes(t *testing.T) {
	t.Parallel()
	l := newLab(t, "serves")
	if err := l.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for _, kind := range []scenario.FaultKind{scenario.FaultKillReplica, scenario.FaultPauseReplica} {
		if err := l.Make(ended, &scenario.Fault{Kind: kind, For: time.Hour}); err != nil {
			t.Errorf("%s: %v", kind, err)
		}
		if _, err := l.Scrape(t.Context()); err != nil {
			t.Errorf("after %s: %v", kind, err)
		}
	}
	closeLab(t, l)
}

// TestEndsByItself: a server that does is told of, with what it said.
func TestEndsByItself(t *testing.T) {
	t.Parallel()
	l := newLab(t, "ends")
	err := l.Start(t.Context())
	if err == nil { // it ended a moment after it listened
		for l.replicas[0].mu.process.Ended() == nil {
			if _, err := l.Scrape(t.Context()); err == nil {
				t.Fatal("it answers")
			}
		}
		err = l.Close()
	}
	if err == nil || !strings.Contains(err.Error(), "out of cheese") {
		t.Errorf("error = %v", err)
	}
	l.client.CloseIdleConnections()
}

func TestStartFails(t *testing.T) {
	t.Parallel()
	l := newLab(t, "serves")
	l.config.Program = filepath.Join(t.TempDir(), "not-there")
	if err := l.Start(t.Context()); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("error = %v", err)
	}
	if left, err := os.ReadDir(l.config.Dir); err != nil || len(left) != 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

func TestCheck(t *testing.T) {
	t.Parallel()
	kill, pause, slow, restart := scenario.FaultKillReplica, scenario.FaultPauseReplica, scenario.FaultSlowDisk, scenario.FaultRestartDatabase
	at := func(kind scenario.FaultKind, seconds, replica int) scenario.Fault {
		return scenario.Fault{Kind: kind, At: time.Duration(seconds) * time.Second, For: 5 * time.Second, Replica: replica, Delay: time.Millisecond}
	}
	slower := at(slow, 0, 0)
	slower.Delay = commitDelayMax + 1
	for _, c := range []struct {
		name   string
		store  string
		faults []scenario.Fault
		tenant string
		want   string // in the error; empty: none
	}{
		{name: "one after the other", store: "embedded", faults: []scenario.Fault{at(kill, 0, 0), at(pause, 7, 0), at(slow, 14, 0)}},
		{name: "two servers at once", store: "postgresql", faults: []scenario.Fault{at(kill, 0, 0), at(kill, 0, 1), at(restart, 0, 0)}},
		{name: "one server twice", store: "postgresql", faults: []scenario.Fault{at(pause, 3, 1), at(kill, 0, 1)}, want: "faults 1 and 2"},
		{name: "before it is up", store: "postgresql", faults: []scenario.Fault{at(kill, 0, 1), at(kill, 6, 1)}, want: "faults 1 and 2"},
		{name: "the database twice", store: "postgresql", faults: []scenario.Fault{at(restart, 0, 0), at(slow, 1, 1)}, want: "faults 1 and 2"},
		{name: "the embedded disk is its server's", store: "embedded", faults: []scenario.Fault{at(kill, 0, 0), at(slow, 1, 0)}, want: "faults 1 and 2"},
		{name: "slower than PostgreSQL can be", store: "postgresql", faults: []scenario.Fault{slower}, want: "100ms"},
		{name: "as slow as anybody likes", store: "embedded", faults: []scenario.Fault{slower}},
		{name: "a tenant", store: "embedded", tenant: "acme", want: "only one"},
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

// TestTogether looks at every field there is: a new one has to be decided on.
func TestTogether(t *testing.T) {
	t.Parallel()
	shared := []string{"Disk", "Log", "Records", "Cores"} // what all replicas see of the same thing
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
		t.Errorf("version %q; a sample was changed: %v", got.Version, a != before)
	}
}
