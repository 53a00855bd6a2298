// Package lab is servers that a load test starts for itself, to do to them what may
// be done to nobody else's: it kills, pauses and slows them while the load goes on.
//
// They are processes of the program that is tested, on loopback, with data in a
// temporary folder. None outlives this process, however that ends.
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

// The stores of scenario.Lab.
const (
	storeEmbedded   = "embedded"
	storePostgreSQL = "postgresql"
)

// Names within the temporary folder: where `warifu dev` keeps its data, and the
// file whose text is how much longer syncs take.
const (
	keyFile   = "warifu-data/dev.key"
	delayFile = "sync-delay"
)

// Config is a lab. Dir may be empty; all else is required.
type Config struct {
	// Scenario says which servers and which faults.
	Scenario *scenario.Scenario
	// Program is the warifu binary, and Env what it runs with: no setting of its own.
	Program string
	Env     []string
	// Dir is where the temporary folder is made; the system's place for those.
	Dir   string
	Clock func() time.Time
}

// Lab is servers, once Start has started them. Make is for one fault at a time on
// each of them; the rest is safe for concurrent use.
type Lab struct {
	config   Config
	folder   string
	replicas []*replica
	database *database // nil: the store is embedded
	client   http.Client
}

// New checks the configuration and starts nothing. It names every fault of it.
func New(c Config) (*Lab, error) {
	if c.Scenario == nil || c.Scenario.Lab == nil || c.Program == "" || c.Clock == nil {
		return nil, errors.New("lab: the configuration needs a scenario with a lab section, a program and a clock")
	}
	if err := check(c.Scenario); err != nil {
		return nil, fmt.Errorf("lab: %w", err)
	}
	return &Lab{config: c}, nil
}

// Start starts the servers and returns when they answer. After an error nothing
// runs.
func (l *Lab) Start(ctx context.Context) (err error) {
	if l.folder, err = os.MkdirTemp(l.config.Dir, "warifu-lab-"); err != nil {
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

// run runs a command of the program to its end.
func (l *Lab) run(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, l.config.Program, args...)
	cmd.Dir, cmd.Env = l.folder, l.config.Env
	process.DieTogether(cmd)
	if said, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w; output:\n%s", filepath.Base(l.config.Program), args[0], err, said)
	}
	return nil
}

// Close ends the servers and deletes their data. That one of them had ended by
// itself is an error.
func (l *Lab) Close() error {
	var errs []error
	for _, r := range l.replicas {
		errs = append(errs, r.close())
	}
	if l.database != nil {
		errs = append(errs, l.database.server.Close())
	}
	if err := os.RemoveAll(l.folder); err != nil && !errors.Is(err, fs.ErrNotExist) {
		errs = append(errs, fmt.Errorf("lab: %w", err))
	}
	return errors.Join(errs...)
}

// URL stands for all replicas. It is that of the first, and Balance is how to reach
// the others.
func (l *Lab) URL() string { return "http://" + l.replicas[0].address }

// KeyFile holds the API key of the tenant that all replicas have.
func (l *Lab) KeyFile() string { return filepath.Join(l.folder, keyFile) }

// Balance spreads requests over the replicas, on the connections of over.
func (l *Lab) Balance(over http.RoundTripper) http.RoundTripper {
	addresses := make([]string, len(l.replicas))
	for i, r := range l.replicas {
		addresses[i] = r.address
	}
	return NewBalancer(over, l.config.Clock, addresses...)
}

// Scrape is the metrics of all replicas together. It is an error while one of them
// does not answer.
func (l *Lab) Scrape(ctx context.Context) (*scrape.Sample, error) {
	samples := make([]*scrape.Sample, len(l.replicas))
	errs := make([]error, len(l.replicas))
	var all sync.WaitGroup
	for i, r := range l.replicas {
		all.Go(func() {
			samples[i], errs[i] = scrape.Get(ctx, &l.client, "http://"+r.address+"/metrics")
		})
	}
	all.Wait()
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	return together(samples), nil
}

// together adds what each replica does and takes what all see of one store, or of one
// machine, from the one that sees most. Started is another one as soon as one of them has started
// again.
func together(samples []*scrape.Sample) *scrape.Sample {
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

// Spent is what servers and database have used. It is an error while one of them is
// gone. What this user may not look into is not counted as written.
func (l *Lab) Spent() (run.LabCosts, error) {
	var c run.LabCosts
	pids := make([]int, 0, len(l.replicas)+1)
	for _, r := range l.replicas {
		pid, starts := r.now()
		pids, c.Starts = append(pids, pid), c.Starts+starts
	}
	if l.database != nil {
		pid, starts := l.database.now()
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
