package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
)

// Numbers of concurrent callers.
const (
	callersSDK   = 256
	callersUnary = 64
	submitters   = 8
)

// experiment is a benchmark that -only can select by name.
type experiment struct {
	name  string
	build builder
}

// experiments lists the experiments in running order. The names are the IDs in docs/performance.md.
var experiments = []experiment{
	{"W1", againstRedis(callersSDK, 1.25)}, {"W2", againstRedis(16, 1)}, {"W2-1", againstRedis(1, 0.8)},
	{"W3", againstTable(callersSQL, 3)}, {"W4", againstTable(1, 0.55)}, {"W5", storageSize},
	{"regression", regression(embedded)}, {"regression-sql", regression(postgreSQL)},
	{"P3", unaryOverhead}, {"P6", bloomFilterGain}, {"P8", embeddedReplays}, {"P8-sql", sqlReplays},
	{"allocations", serverAllocationsExperiment}, {"client", clientAllocationsExperiment},
	{"P7", embeddedSweep}, {"P7-sql", sqlSweep}, {"P10", typeScriptClient}, {"neighbours", neighbours},
	// These run late, because their databases stay up and autovacuum would disturb the others.
	{"W6", listScaling(embedded)}, {"W7", largeStoreThroughput}, {"W6-sql", listScaling(postgreSQL)}, {"idle", idle},
	// These run last, because they add records to the preloaded stores.
	{"console", console(embedded)}, {"console-sql", console(postgreSQL)},
}

// side returns a side that runs j in a new child process for each measurement.
func (f *fixture) side(name string, j job) ratio.Side {
	return ratio.Side{Name: name, Measure: func(ctx context.Context, round int) (measure.Sample, error) {
		return f.runJob(ctx, name, round, j)
	}}
}

// freshStoreSide returns a side that gets a new data directory for each measurement. The directory is a copy
// of template, or empty if template is "".
func (f *fixture) freshStoreSide(name, template string, j job) ratio.Side {
	return ratio.Side{Name: name, Measure: func(ctx context.Context, round int) (measure.Sample, error) {
		dir, err := os.MkdirTemp(f.dir, "side-")
		if err != nil {
			return measure.Sample{}, err
		}
		defer os.RemoveAll(dir) //nolint:errcheck // close removes the parent directory
		j := j
		j.Dir = filepath.Join(dir, "data")
		if template != "" {
			if err := linkTree(template, j.Dir); err != nil {
				return measure.Sample{}, err
			}
		}
		return f.runJob(ctx, name, round, j)
	}}
}

var unsafeFileChars = regexp.MustCompile(`[^A-Za-z0-9]+`)

// runJob runs j, and saves CPU profiles if -profile is set.
func (f *fixture) runJob(ctx context.Context, name string, round int, j job) (measure.Sample, error) {
	if j.Seconds == 0 {
		j.Seconds = f.opts.seconds
	}
	if f.opts.profile == "" {
		return j.run(ctx)
	}
	base := filepath.Join(f.opts.profile, fmt.Sprintf("%s-%s-%d", f.name, unsafeFileChars.ReplaceAllString(name, "-"), round))
	j.Profile = base + ".client.pprof"
	server := f.pprofURLs[j.PID]
	if server == "" {
		return j.run(ctx)
	}
	ended := make(chan error, 1)
	go func() { ended <- fetchProfile(ctx, server, j.Seconds, base+".server.pprof") }()
	s, err := j.run(ctx)
	return s, errors.Join(err, <-ended)
}

// unaryOverhead compares unbatched claims with calls to a handler that does no work.
func unaryOverhead(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
	ours, err := f.startWarifu(ctx)
	if err != nil {
		return nil, err
	}
	empty, err := f.startEmpty(ctx)
	if err != nil {
		return nil, err
	}
	return &ratio.Experiment{
		Name: f.name,
		Sides: []ratio.Side{
			f.side("unary Claim, 64 callers", ours.job("unary", callersUnary)),
			f.side("empty Connect handler", empty.job("unary", callersUnary)),
		},
		Comparisons: []ratio.Comparison{
			{ID: "P3", Unit: "claims", Ours: "unary Claim, 64 callers", Against: "empty Connect handler", Budget: 0.8},
		},
	}, nil
}

// bloomFilterGain compares the insert rates of a large embedded store with and without its Bloom filter.
func bloomFilterGain(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
	template := f.subdir("template")
	if _, err := (&job{Role: "fill", Dir: template, Keys: f.opts.retained}).run(ctx); err != nil {
		return nil, err
	}
	with := fmt.Sprintf("with filter, %s retained", formatCount(f.opts.retained))
	return &ratio.Experiment{
		Name: f.name,
		Sides: []ratio.Side{
			f.freshStoreSide(with, template, job{Role: "retained", Callers: submitters}),
			f.freshStoreSide("without filter", template, job{Role: "retained", Callers: submitters, NoFilter: true}),
		},
		Comparisons: []ratio.Comparison{{ID: "P6", Unit: "claims", Ours: with, Against: "without filter", Budget: 3}},
		Floors:      []ratio.Floor{{ID: "P6", What: "reads skipped, %", Side: with, Key: skippedPercent, Budget: 99}},
	}, nil
}

// embeddedReplays compares replays of stored results with new claims on the embedded store.
func embeddedReplays(ctx context.Context, f *fixture) (*ratio.Experiment, error) {
	ours, err := f.startWarifu(ctx)
	if err != nil {
		return nil, err
	}
	return replays(ctx, f, ours, f.side)
}

// replays completes as many events as the -completed flag specifies, and compares claiming them
// again with claiming new ones.
func replays(ctx context.Context, f *fixture, ours *target, side func(string, job) ratio.Side) (*ratio.Experiment, error) {
	j := ours.job("sdk-prepare", callersSDK)
	j.Seed, j.Keys = rand.Uint64(), f.opts.completed
	if _, err := j.run(ctx); err != nil {
		return nil, err
	}
	j.Role = "sdk-replay"
	return versus(f.name, side("replays, 256 callers", j), side("fresh claims, 256 callers", ours.job("sdk-claim", callersSDK)), 1), nil
}

// serverAllocationsExperiment reports the server's allocations per claim. It has no target.
func serverAllocationsExperiment(_ context.Context, f *fixture) (*ratio.Experiment, error) {
	const side = "server, batches of 256"
	j := job{Role: "allocations", Keys: allocationBatch * allocationBatches}
	return &ratio.Experiment{
		Name: f.name, Sides: []ratio.Side{f.freshStoreSide(side, "", j)},
		Floors: []ratio.Floor{
			{ID: "–", What: "allocations per claim in the server", Side: side, Key: allocsPerClaim},
			{ID: "–", What: "bytes allocated per claim in the server", Side: side, Key: bytesPerClaim},
		},
	}, nil
}

// formatCount formats 2000000 as "2 M".
func formatCount(n int) string {
	switch {
	case n >= 1_000_000 && n%100_000 == 0:
		return fmt.Sprintf("%g M", float64(n)/1e6)
	case n >= 1000 && n%1000 == 0:
		return fmt.Sprintf("%d k", n/1000)
	}
	return fmt.Sprint(n)
}
