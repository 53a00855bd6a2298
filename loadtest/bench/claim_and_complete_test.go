package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/warifu/warifu/internal/testbinary"
	"github.com/warifu/warifu/loadtest/peers"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

// The first call of each client for each consumer fetches a policy, which must not be measured.
func TestWarmUpPairsEveryClientWithEveryConsumer(t *testing.T) {
	t.Parallel()
	j := &job{Callers: 1, Workload: workload{Clients: 8, Consumers: 8}}
	seen, calls, stop := map[string]bool{}, 0, errors.New("stop")
	clients := make([]peers.Do, j.Workload.Clients)
	for i := range clients {
		clients[i] = func(_ context.Context, consumer, _ string, _ []byte, _ peers.Handler) error {
			pair := fmt.Sprint(i, consumer)
			seen[pair] = true
			if calls++; calls == 64 {
				return stop
			}
			return nil
		}
	}
	if _, err := measureClaimAndComplete(t.Context(), j, clients...); !errors.Is(err, stop) || len(seen) != 64 {
		t.Errorf("the first 64 events used %d client-consumer pairs, error %v; want all 64 and the stop error", len(seen), err)
	}
}

// This is a smoke test. Each experiment must run, and report one of its characteristic values.
func TestExperimentsRunAtTinySizes(t *testing.T) {
	t.Parallel()
	testdb.Require(t)
	program := testbinary.Path(t)
	newFixture := func(t *testing.T, o *options) *fixture {
		t.Helper()
		dir := t.TempDir()
		f := &fixture{dir: filepath.Join(dir, "experiment"), opts: o, program: program, root: "../.."}
		home := &fixture{dir: filepath.Join(dir, "preloads"), opts: o, program: program, root: "../.."}
		f.preloads = &preloads{fixture: home, stores: map[string]*preloadedStore{}, progress: func(string) {}}
		t.Cleanup(func() {
			for _, f := range []*fixture{f, home} {
				if err := f.close(); err != nil {
					t.Error(err)
				}
			}
		})
		return f
	}
	tiny := options{pairs: 1, seconds: 0.05, sized: 500, records: 1010}
	for _, c := range []struct {
		experiment
		wantValue string // a value that the last compared system must report as above 0
	}{
		{experiment{name: "embedded", build: wholeJob{store: embedded, callers: 16, workload: workload{Clients: 2}}.build}, totalCompletions},
		{experiment{name: "fleet", build: wholeJob{store: postgreSQL, callers: 8, workload: workload{Clients: 4, Consumers: 2, Duplicates: 0.5, HandlerTime: time.Millisecond}, tenants: 2, nginx: true, databaseDelay: time.Millisecond}.build}, totalCompletions},
		{experiment{name: "fleet-scraped", build: scraping{workload: workload{Clients: 2}, callers: 4, tenants: 2, interval: time.Second}.build}, totalCompletions},
		{experiment{name: "production", build: fullStore{workload: workload{Clients: 2}, callers: 4, tenants: 2, balancer: nginx, sweeps: true}.build}, deletedOverAdded},
		{experiment{name: "production-typescript", build: fullStore{workload: workload{Clients: 2, Consumers: 2}, callers: 4, tenants: 2, balancer: nginx, typeScript: true}.build}, walPerEvent},
		{experiment{name: "production-traefik", build: fullStore{workload: workload{Clients: 2}, callers: 4, tenants: 2, balancer: traefik, againstNoStreams: true}.build}, proxyCPU},
		{experiment{name: "typescript-light", build: wholeJob{store: postgreSQL, callers: 4, typeScript: true}.build}, clientCPURatio},
		{experiment{name: "baseline", build: wholeJob{store: embedded, callers: 8}.build}, totalCompletions},
		{experiment{name: "locked-rows", build: lockedRows{workload: workload{Clients: 2}, callers: 4, tenants: 2}.build}, p99OverUsual},
		{experiment{name: "storage-size", build: storageSize}, bytesRatio},
		{experiment{name: "list-sql", build: listScaling(postgreSQL)}, listGrowth},
		{experiment{name: "large-store", build: largeStoreThroughput}, peakMiB},
		{experiment{name: "embedded-restart", build: embeddedRestart}, liveSeconds},
		{experiment{name: "console", build: consoleQueryScaling(embedded)}, callGrowth},
		{experiment{name: "bloom-filter-sql", build: sqlFilter{callers: 4, duplicates: []float64{0.5}}.build}, totalCompletions},
		{experiment{name: "usage-audit", build: usageAudit{store: postgreSQL, callers: 4}.build}, auditRate},
		{experiment{name: "commands", build: commandScaling(embedded)}, purgeStepName + growthKey},
		{experiment{name: "commands-sql", build: commandScaling(postgreSQL)}, purgeStepName + growthKey},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			o := tiny
			o.quick = c.name != "embedded" // waiting for the usage audit takes over a second
			if c.name == "baseline" {
				o.baseline = program
			}
			r, err := newFixture(t, &o).run(t.Context(), c.experiment, func(string) {})
			if err != nil {
				t.Fatal(err)
			}
			if last := r.Samples[r.Order[len(r.Order)-1]][0]; last.Extra[c.wantValue] <= 0 {
				t.Errorf("want a positive %s in the last side's sample: %+v", c.wantValue, last)
			}
		})
	}
	// Preloading fills a store with records before an experiment, directly or through a server.
	throughServer := tiny
	throughServer.binary = program
	t.Run("Preload/through a server", func(t *testing.T) {
		t.Parallel()
		checkPreload(t, newFixture(t, &throughServer), embedded)
	})
	for kind, o := range map[storeKind]*options{embedded: &tiny, postgreSQL: &throughServer} {
		t.Run("Preload/"+string(kind), func(t *testing.T) {
			t.Parallel()
			checkPreload(t, newFixture(t, o), kind)
		})
	}
}

// checkPreload checks that the server's tenant has exactly the loaded records.
func checkPreload(t *testing.T, f *fixture, kind storeKind) {
	t.Helper()
	l, err := f.preloads.get(t.Context(), kind, f.opts.records)
	if err != nil {
		t.Fatal(err)
	}
	f.subdir("")
	server, err := f.startOn(t.Context(), l)
	if err != nil {
		t.Fatal(err)
	}
	out, err := f.cli(t.Context(), []string{"WARIFU_API_KEY=" + server.key},
		"claims", "list", "--state", "COMPLETED", "--limit", "0", "--url", server.url, "-o", "json")
	if err != nil {
		t.Fatal(err)
	}
	var list []struct{}
	if err := json.Unmarshal(out, &list); err != nil || len(list) != f.opts.records {
		t.Errorf("%d completed records, want %d: %v", len(list), f.opts.records, err)
	}
}
