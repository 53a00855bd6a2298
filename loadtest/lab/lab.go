// Package lab starts dedicated servers for a load test, and kills, pauses or slows them under load.
//
// The servers are child processes that listen on loopback and keep their data in a temporary
// directory. On Linux they exit with this process, even if it is killed.
package lab

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"time"

	"github.com/warifu/warifu/loadtest/process"
	"github.com/warifu/warifu/loadtest/run"
	"github.com/warifu/warifu/loadtest/scenario"
	"github.com/warifu/warifu/loadtest/scrape"
)

// Values of scenario.Lab.Store.
const (
	storeEmbedded   = "embedded"
	storePostgreSQL = "postgresql"
)

// Files in the lab's directory: the API key that the server generates, and the delay that SlowDisk
// adds to each disk sync.
const (
	keyFile   = "warifu-data/dev.key"
	delayFile = "sync-delay"
)

// Config configures a Lab. Scenario, Program and Clock are required.
type Config struct {
	// Scenario specifies the servers and the faults.
	Scenario *scenario.Scenario
	// Program is the warifu binary. Env is its environment, which must contain no Warifu settings.
	Program string
	Env     []string
	// Dir is the parent of the temporary directory. It defaults to os.TempDir.
	Dir   string
	Clock func() time.Time
}

// Lab is a set of servers (replicas) and their database. After Start it is safe for concurrent use,
// but each process can have only one injected fault at a time.
type Lab struct {
	config   Config
	dir      string
	replicas []*replica
	database *database // nil for the embedded store
	client   http.Client
}

// New validates the configuration and reports all errors together. It starts nothing.
func New(c Config) (*Lab, error) {
	if c.Scenario == nil || c.Scenario.Lab == nil || c.Program == "" || c.Clock == nil {
		return nil, errors.New("lab: the configuration needs a scenario with a lab section, a program and a clock")
	}
	if err := validateScenario(c.Scenario); err != nil {
		return nil, fmt.Errorf("lab: %w", err)
	}
	return &Lab{config: c}, nil
}

// Start starts the servers and waits until they listen. If it fails, it leaves nothing running.
func (l *Lab) Start(ctx context.Context) (err error) {
	if l.dir, err = os.MkdirTemp(l.config.Dir, "warifu-lab-"); err != nil {
		return fmt.Errorf("lab: create a temporary directory: %w", err)
	}
	if err = l.start(ctx); err != nil {
		return fmt.Errorf("lab: %w", errors.Join(err, l.Close()))
	}
	return nil
}

func (l *Lab) start(ctx context.Context) error {
	var store []string
	if l.config.Scenario.Lab.Store == storePostgreSQL {
		var err error
		if l.database, err = startDatabase(ctx, l.config.Dir); err != nil {
			return err
		}
		store = []string{"--store", l.database.server.URL()}
		if err := l.run(ctx, append([]string{"migrate", "up"}, store...)...); err != nil {
			return err
		}
	}
	for i := range l.config.Scenario.Lab.Replicas {
		r, err := l.newReplica(ctx, i, store)
		if err != nil {
			return err
		}
		l.replicas = append(l.replicas, r)
		if err := r.start(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (l *Lab) run(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, l.config.Program, args...)
	cmd.Dir, cmd.Env = l.dir, l.config.Env
	process.DieTogether(cmd)
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w; output:\n%s", filepath.Base(l.config.Program), args[0], err, output)
	}
	return nil
}

// Close stops the servers and deletes their data. It returns an error if a server had exited
// unexpectedly.
func (l *Lab) Close() error {
	var errs []error
	for _, r := range l.replicas {
		errs = append(errs, r.close())
	}
	if l.database != nil {
		errs = append(errs, l.database.server.Close())
	}
	if err := os.RemoveAll(l.dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		errs = append(errs, fmt.Errorf("lab: %w", err))
	}
	return errors.Join(errs...)
}

// URL returns the first replica's URL. A transport from [Lab.Balance] spreads the requests for this
// URL over all replicas.
func (l *Lab) URL() string { return "http://" + l.replicas[0].address }

// KeyFile returns the path of a file with an API key that all replicas accept.
func (l *Lab) KeyFile() string { return filepath.Join(l.dir, keyFile) }

// Balance wraps transport in a [Balancer] for the lab's replicas.
func (l *Lab) Balance(transport http.RoundTripper) http.RoundTripper {
	addresses := make([]string, len(l.replicas))
	for i, r := range l.replicas {
		addresses[i] = r.address
	}
	return NewBalancer(transport, l.config.Clock, addresses...)
}

// Scrape returns the combined metrics of all replicas. It fails if any replica does not respond.
func (l *Lab) Scrape(ctx context.Context) (*scrape.Sample, error) {
	samples := make([]*scrape.Sample, len(l.replicas))
	errs := make([]error, len(l.replicas))
	var wg sync.WaitGroup
	for i, r := range l.replicas {
		wg.Go(func() {
			samples[i], errs[i] = scrape.Get(ctx, &l.client, "http://"+r.address+"/metrics")
		})
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	return mergeSamples(samples), nil
}

// mergeSamples combines the replicas' metrics. It sums those that are per process, and takes the
// maximum of those that describe the shared store or machine. It also sums the process start times
// (Started), so that the total changes when any replica restarts.
func mergeSamples(samples []*scrape.Sample) *scrape.Sample {
	sum := *samples[0]
	for _, s := range samples[1:] {
		for _, add := range []struct{ to, of *float64 }{
			{&sum.CPU, &s.CPU}, {&sum.Memory, &s.Memory}, {&sum.Goroutines, &s.Goroutines},
			{&sum.NetworkIn, &s.NetworkIn}, {&sum.NetworkOut, &s.NetworkOut}, {&sum.FilterBytes, &s.FilterBytes},
			{&sum.Trips, &s.Trips}, {&sum.TripSeconds, &s.TripSeconds}, {&sum.Items, &s.Items}, {&sum.RPCs, &s.RPCs},
			{&sum.Skipped, &s.Skipped}, {&sum.Read, &s.Read}, {&sum.Started, &s.Started},
		} {
			*add.to += *add.of
		}
		sum.Disk, sum.Log, sum.Records, sum.Cores = max(sum.Disk, s.Disk), max(sum.Log, s.Log), max(sum.Records, s.Records), max(sum.Cores, s.Cores)
	}
	return &sum
}

// Spent returns the database's CPU time and the bytes that all lab processes wrote. It fails while
// a process is down. It omits the writes of processes that this user may not inspect.
func (l *Lab) Spent() (run.LabCosts, error) {
	var c run.LabCosts
	pids := make([]int, 0, len(l.replicas)+1)
	for _, r := range l.replicas {
		pid, starts := r.processInfo()
		pids, c.Starts = append(pids, pid), c.Starts+starts
	}
	if l.database != nil {
		pid, starts := l.database.processInfo()
		pids, c.Starts = append(pids, pid), c.Starts+starts
		var err error
		if c.DatabaseCPU, err = process.FamilyCPUSeconds(pid); err != nil {
			return run.LabCosts{}, err
		}
	}
	for _, pid := range pids {
		n, err := process.FamilyWrittenBytes(pid)
		if errors.Is(err, fs.ErrPermission) {
			continue
		}
		if err != nil {
			return run.LabCosts{}, err
		}
		c.Written += float64(n)
	}
	return c, nil
}
