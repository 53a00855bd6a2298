package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/warifu/warifu/loadtest/measure"
	"github.com/warifu/warifu/loadtest/ratio"
)

// Numbers of concurrent callers.
const (
	callersSDK   = 256
	callersSQL   = 64
	callersFleet = 64
	callersStore = 8
)

// experiment is a benchmark that -only can select by name.
type experiment struct {
	name  string
	title string // set if docs/reference/performance.md has the experiment's figures
	build builder
}

// matches reports whether an element of -only selects the experiment.
func (e experiment) matches(pattern string) bool {
	return pattern == e.name || pattern == "summary" && e.title != ""
}

func experimentNames() string {
	names := make([]string, len(experiments))
	for i, e := range experiments {
		names[i] = e.name
	}
	return strings.Join(names, ", ")
}

// experiments lists the experiments in running order.
var experiments = []experiment{
	{
		name: "production", title: "Production: full store, nginx, restarts",
		build: fullStore{workload: smallWorkers, callers: callersFleet, tenants: fullStoreTenants, balancer: nginx, sweeps: true, maxCPU: 0.45, againstRelease: true}.build,
	},
	{
		name: "production-typescript", title: "Production with TypeScript clients",
		build: fullStore{workload: smallWorkers, callers: callersFleet, tenants: fullStoreTenants, balancer: nginx, sweeps: true, typeScript: true, minRate: 0.5, maxCPU: 0.7}.build,
	},
	{
		name: "production-traefik", title: "Production behind Traefik",
		build: fullStore{workload: smallWorkers, callers: callersFleet, tenants: fullStoreTenants, balancer: traefik, sweeps: true, againstNoStreams: true, minRate: 1.3}.build,
	},
	{
		name: "fleet-full", title: "PostgreSQL, 64 clients, full store, restarts",
		build: fullStore{workload: smallWorkers, callers: callersFleet, tenants: 1, minRate: 0.9, maxCPU: 0.45}.build,
	},
	{
		name: "postgres", title: "PostgreSQL, one client, 64 callers",
		build: wholeJob{store: postgreSQL, callers: callersSQL, minRate: 2.2}.build,
	},
	{
		name: "postgres-serial", title: "PostgreSQL, one caller",
		build: wholeJob{store: postgreSQL, callers: 1, minRate: 0.55}.build,
	},
	{
		name: "typescript-serial", title: "TypeScript, PostgreSQL, one caller",
		build: wholeJob{store: postgreSQL, callers: 1, typeScript: true, maxClientCPU: 2}.build,
	},
	{
		name: "typescript-light", title: "TypeScript, PostgreSQL, 4 callers",
		build: wholeJob{store: postgreSQL, callers: 4, typeScript: true, maxClientCPU: 1.3}.build,
	},
	{
		name: "typescript-postgres", title: "TypeScript, PostgreSQL, 64 callers",
		build: wholeJob{store: postgreSQL, callers: callersSQL, typeScript: true, maxClientCPU: 0.8}.build,
	},
	{
		name: "fleet", title: "PostgreSQL, 64 clients",
		build: wholeJob{store: postgreSQL, callers: callersFleet, workload: smallWorkers, minRate: 0.9, maxCPU: 0.45}.build,
	},
	{
		name: "fleet-tenants", title: "PostgreSQL, 64 clients, eight tenants",
		build: wholeJob{store: postgreSQL, callers: callersFleet, workload: smallWorkers, tenants: 8}.build,
	},
	{
		name: "fleet-nginx", title: "PostgreSQL, 64 clients, through nginx",
		build: wholeJob{store: postgreSQL, callers: callersFleet, workload: smallWorkers, nginx: true}.build,
	},
	{
		name: "fleet-far", title: "PostgreSQL 10 ms away, 16 clients",
		build: wholeJob{store: postgreSQL, callers: callersFleet, workload: slowHandlers, databaseDelay: 10 * time.Millisecond, minRate: 0.85}.build,
	},
	{
		name: "embedded", title: "Embedded, one client, 256 callers",
		build: wholeJob{store: embedded, callers: callersSDK, minRate: 1.25, againstRelease: true}.build,
	},
	{
		name: "embedded-serial", title: "Embedded, one caller",
		build: wholeJob{store: embedded, callers: 1, minRate: 0.8}.build,
	},
	{
		name: "fleet-embedded", title: "Embedded, 64 clients",
		build: wholeJob{store: embedded, callers: callersFleet, workload: workload{Clients: 64, Consumers: 32}, minRate: 0.5}.build,
	},
	{
		name: "storage-size", title: "Bytes per event",
		build: storageSize,
	},
	{name: "embedded-light", build: wholeJob{store: embedded, callers: 16, minRate: 1}.build},
	{name: "steps", build: stepsAgainstAlternatives},
	{name: "steps-many", build: stepsScaling},
	{name: "inbox-batch", build: batches{roleInboxBatch, rolePlainInsert, 500, 0.6}.build},
	{name: "inbox-batch-small", build: batches{roleInboxBatch, rolePlainInsert, 10, 0}.build},
	{name: "inbox-batch-large", build: batches{roleInboxBatch, rolePlainInsert, 5000, 0}.build},
	{name: "do-batch", build: batches{roleDoBatch, roleDoEach, 500, 1.5}.build},
	{name: "do-batch-small", build: batches{roleDoBatch, roleDoEach, 10, 0}.build},
	{name: "do-batch-large", build: batches{roleDoBatch, roleDoEach, 5000, 0}.build},
	{name: "bloom-filter", build: bloomFilterGain},
	{name: "sweep", build: embeddedSweep},
	{name: "sweep-sql", build: sqlSweep},
	{name: "typescript", build: typeScriptClient},
	{name: "fleet-scraped", build: scraping{workload: smallWorkers, callers: callersFleet, tenants: 20, interval: 15 * time.Second}.build},
	{name: "neighbours", build: neighbours},
	{name: "locked-rows", build: lockedRows{workload: smallWorkers, callers: callersFleet, tenants: 7}.build},
	// These run late, because their databases stay up and autovacuum would disturb the others.
	{name: "list", build: listScaling(embedded)},
	{name: "large-store", build: largeStoreThroughput},
	{name: "embedded-restart", build: embeddedRestart},
	{name: "list-sql", build: listScaling(postgreSQL)},
	// These run last, because they add records to the preloaded stores that earlier experiments
	// also use.
	{name: "console", build: consoleQueryScaling(embedded)},
	{name: "console-sql", build: consoleQueryScaling(postgreSQL)},
	{name: "bloom-filter-sql", build: sqlFilter{workload: workload{Clients: 32, Consumers: 8}, callers: callersFleet, duplicates: duplicateShares}.build},
	{name: "bloom-filter-sql-serial", build: sqlFilter{callers: 1, duplicates: duplicateShares}.build},
	{name: "bloom-filter-sql-batches", build: sqlFilter{callers: callersSDK, duplicates: duplicateShares}.build},
	{name: "usage-audit", build: usageAudit{store: embedded, callers: callersSDK}.build},
	{name: "usage-audit-sql", build: usageAudit{store: postgreSQL, callers: callersSQL}.build},
	{name: "commands", build: commandScaling(embedded)},
	{name: "storage-shapes", build: storageShapes},
	{name: "commands-sql", build: commandScaling(postgreSQL)}, // deletes records
}

// side returns a ratio.Side, which is one of the setups that an experiment compares. Each of its
// measurements runs j in a new child process.
func (f *fixture) side(name string, j job) ratio.Side {
	return ratio.Side{Name: name, Measure: func(ctx context.Context, round int) (measure.Sample, error) {
		return f.runJob(ctx, name, round, j)
	}}
}

// freshStoreSide returns a side that gets a new data directory for each measurement. The directory
// is a copy of template, or empty if template is "".
func (f *fixture) freshStoreSide(name, template string, j job) ratio.Side {
	return ratio.Side{Name: name, Measure: func(ctx context.Context, round int) (measure.Sample, error) {
		dir, err := os.MkdirTemp(f.dir, "side-")
		if err != nil {
			return measure.Sample{}, err
		}
		defer os.RemoveAll(dir) //nolint:errcheck // fixture.close removes the parent directory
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
	j.PprofURL = cmp.Or(j.PprofURL, f.pprofURLs[j.PID])
	j.Profile = filepath.Join(f.opts.profile, fmt.Sprintf("%s-%s-%d", f.name, unsafeFileChars.ReplaceAllString(name, "-"), round))
	return j.run(ctx)
}

// builder prepares an experiment.
type builder = func(context.Context, *fixture) (*ratio.Experiment, error)

// versus returns an experiment that compares the event rates of two sides. The budget is the lowest
// acceptable ratio of the first side's rate to the second's.
func versus(id string, ours, against ratio.Side, budget float64) *ratio.Experiment {
	return &ratio.Experiment{
		Name: id, Sides: []ratio.Side{ours, against},
		Comparisons: []ratio.Comparison{{ID: id, Unit: "events", Ours: ours.Name, Against: against.Name, Budget: budget}},
	}
}

// afterEach wraps a side with a callback that can amend each sample.
func afterEach(side ratio.Side, after func(context.Context, *measure.Sample) error) ratio.Side {
	return ratio.Side{Name: side.Name, Measure: func(ctx context.Context, round int) (measure.Sample, error) {
		s, err := side.Measure(ctx, round)
		if err == nil {
			err = after(ctx, &s)
		}
		return s, err
	}}
}

// paired wraps two sides so that the callback receives both of their samples in each round of
// measurements. The experiment must list the sides in the order given here.
func paired(a, b ratio.Side, compare func(a, b *measure.Sample)) (ratio.Side, ratio.Side) {
	var first measure.Sample
	return afterEach(a, func(_ context.Context, s *measure.Sample) error { first = *s; return nil }),
		afterEach(b, func(_ context.Context, s *measure.Sample) error { compare(&first, s); return nil })
}
