// Command bench measures Warifu against baselines on the same machine and writes a report to
// loadtest/results/. An experiment has one or more sides, such as Warifu and Redis, which it
// measures in alternating rounds. The main workload is the "whole job": claiming and completing an
// event. See docs/reference/performance.md for the method. Run it from the root of the module:
//
//	go run ./loadtest/bench
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/warifu/warifu/loadtest/ratio"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	var err error
	if len(os.Args) == 2 && os.Args[1] == childArgument {
		err = child(ctx, os.Stdin, os.Stdout)
	} else {
		err = bench(ctx, os.Args[1:], os.Stdout)
	}
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

type options struct {
	only      string
	pairs     int
	seconds   float64
	retained  int
	completed int
	sized     int
	records   int
	pause     time.Duration
	binary    string
	baseline  string
	release   string
	server    string
	quick     bool
	profile   string
	dir       string
	out       string
}

func parseOptions(args []string, out io.Writer) (*options, error) {
	o := &options{}
	flags := flag.NewFlagSet("bench", flag.ContinueOnError)
	flags.SetOutput(out)
	flags.StringVar(&o.only, "only", "", "comma-separated experiments to run (default all): summary, for those with figures in docs/reference/performance.md, or "+experimentNames())
	flags.IntVar(&o.pairs, "pairs", 5, "number of measured rounds after the warm-up round")
	flags.Float64Var(&o.seconds, "seconds", 3, "length of one measurement in seconds; on the full stores, ten times as long")
	flags.IntVar(&o.retained, "retained", 2_000_000, "number of stored records in bloom-filter")
	flags.IntVar(&o.completed, "completed", 50_000, "unit for the number of expired records: sweep deletes 10 times as many, and sweep-sql 4 times")
	flags.IntVar(&o.sized, "sized", 100_000, "number of events on each side of storage-size")
	flags.IntVar(&o.records, "records", 10_000_000, "records in the large stores of production, fleet-full, list, large-store, console and commands; the small ones have a tenth; 10 million need about 30 GB")
	flags.DurationVar(&o.pause, "pause", 4*time.Second, "pause after each whole-job measurement of the embedded store, which flushes within 4s")
	flags.StringVar(&o.baseline, "baseline", "", "warifu binary that the whole-job experiments compare with, instead of Redis or the plain table")
	flags.StringVar(&o.release, "release", releaseDefault, "commit whose server, Go SDK and nginx configuration production and embedded also measure; empty for none")
	flags.StringVar(&o.binary, "binary", "", "warifu binary to measure (default: built from this checkout)")
	flags.StringVar(&o.server, "server-flags", "", "extra flags for every warifu server, separated by spaces")
	flags.BoolVar(&o.quick, "quick", false, "run one short round with small stores, to check the setup")
	flags.StringVar(&o.profile, "profile", "", "directory for CPU profiles, named EXPERIMENT-SIDE-ROUND.{client,server}.pprof")
	flags.StringVar(&o.dir, "dir", os.TempDir(), "directory for the stores, on the disk to measure")
	flags.StringVar(&o.out, "out", "loadtest", "directory whose results/ subdirectory receives the report and the samples")
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	if o.quick {
		o.pairs, o.seconds, o.retained, o.completed = 1, 0.5, 100_000, 5_000
		o.sized, o.records, o.pause, o.release = 10_000, 20_000, 0, ""
		if err := flags.Parse(args); err != nil { // again, so that explicit flags win
			return nil, err
		}
	}
	return o, o.validate()
}

func (o *options) validate() error {
	var errs []error
	failIf := func(bad bool, text string) {
		if bad {
			errs = append(errs, errors.New(text))
		}
	}
	failIf(o.pairs < 1 || o.pairs > 99, "-pairs must be 1-99")
	failIf(o.seconds <= 0 || o.seconds > 60, "-seconds must be above 0 and at most 60")
	failIf(o.retained < batchLen, "-retained must be at least one batch")
	failIf(o.completed < 200, "-completed must be at least 200")
	failIf(o.sized < 1, "-sized must be at least 1")
	failIf(o.records < 10, "-records must be at least 10")
	failIf(o.pause < 0 || o.pause > time.Minute, "-pause must be 0s-1m")
	for name := range strings.SplitSeq(o.only, ",") {
		known := slices.ContainsFunc(experiments, func(e experiment) bool { return e.matches(name) })
		failIf(o.only != "" && !known, fmt.Sprintf("-only: unknown experiment %q; -help lists them", name))
	}
	return errors.Join(errs...)
}

func (o *options) wants(e experiment) bool {
	return o.only == "" || slices.ContainsFunc(strings.Split(o.only, ","), e.matches)
}

const runTimeout = 4 * time.Hour

func bench(ctx context.Context, args []string, out io.Writer) (err error) {
	o, err := parseOptions(args, out)
	if errors.Is(err, flag.ErrHelp) {
		return nil
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, runTimeout)
	defer cancel()
	dir, err := os.MkdirTemp(o.dir, "warifu-bench-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	info := describeRun(ctx, dir)
	if err := info.checkFileSystem(); err != nil {
		return err
	}
	if o.profile != "" {
		if err := os.MkdirAll(o.profile, 0o750); err != nil {
			return err
		}
	}
	return o.measure(ctx, info, dir, out)
}

// measure runs the experiments. It reports the finished ones even if a later one fails.
func (o *options) measure(ctx context.Context, info *runInfo, dir string, out io.Writer) error {
	results, err := measureAll(ctx, o, info, dir, out)
	if len(results) == 0 {
		return err
	}
	info.finish()
	return errors.Join(err, o.publish(info, results, out))
}

func measureAll(ctx context.Context, o *options, info *runInfo, dir string, out io.Writer) (results []*ratio.Result, err error) {
	program, err := o.program(ctx, dir)
	if err != nil {
		return nil, err
	}
	progress := func(line string) { _, _ = fmt.Fprintln(out, line) } // progress output is best effort
	newFixture := func(name string) *fixture {
		return &fixture{name: name, dir: filepath.Join(dir, name), opts: o, program: program, root: ".", pprofURLs: map[int]string{}}
	}
	stores := &preloads{fixture: newFixture("preloads"), stores: map[string]*preloadedStore{}, progress: progress}
	defer func() {
		info.Postgres, info.Preloads = cmp.Or(info.Postgres, stores.fixture.postgresVersion), stores.notes
		err = errors.Join(err, stores.fixture.close())
	}()
	for _, e := range experiments {
		if !o.wants(e) {
			continue
		}
		began := time.Now()
		f := newFixture(e.name)
		f.preloads = stores
		r, err := f.run(ctx, e, progress)
		if err = errors.Join(err, f.close()); err != nil {
			return results, err
		}
		if f.postgresVersion != "" {
			info.Postgres = f.postgresVersion
		}
		progress(fmt.Sprintf("%s took %s", e.name, time.Since(began).Round(time.Second)))
		results = append(results, r)
	}
	return results, nil
}

func (f *fixture) run(ctx context.Context, e experiment, progress func(string)) (*ratio.Result, error) {
	if err := os.Mkdir(f.dir, 0o700); err != nil {
		return nil, err
	}
	x, err := e.build(ctx, f)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", e.name, err)
	}
	return x.Run(ctx, f.opts.pairs, progress)
}

// findProgram returns an absolute path, because servers run in directories of their own.
func findProgram(name string) (string, error) {
	program, err := exec.LookPath(name)
	if err != nil {
		return "", err
	}
	return filepath.Abs(program)
}

// program returns the binary to measure. Without -binary it builds one in dir.
func (o *options) program(ctx context.Context, dir string) (string, error) {
	if o.binary != "" {
		program, err := findProgram(o.binary)
		if err != nil {
			return "", fmt.Errorf("-binary: %w", err)
		}
		return program, nil
	}
	program := filepath.Join(dir, "warifu")
	cmd := exec.CommandContext(ctx, "go", "build", "-trimpath", "-buildvcs=false", "-o", program, "github.com/warifu/warifu/cmd/warifu")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build warifu: %w\n%s", err, out)
	}
	return program, nil
}
