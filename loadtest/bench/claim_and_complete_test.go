package main

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/loadtest/peers"
	"github.com/warifu/warifu/loadtest/ratio"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

func TestWholeJobEvent(t *testing.T) {
	t.Parallel()
	for ordered, version := range map[bool]uuid.Version{false: 4, true: 7} {
		j := &job{Ordered: ordered}
		if id := j.eventID(); id.Version() != version || id.Variant() != uuid.RFC4122 || id == j.eventID() {
			t.Errorf("ID %s, want a new one of version %d", id, version)
		}
	}
	result := string(randomResult())
	if raw, err := hex.DecodeString(result); err != nil || len(raw) != 100 || result[184:] == string(randomResult()[184:]) {
		t.Errorf("result %q, %v", result, err)
	}
}

func TestEveryClientUsesEveryConsumerFirst(t *testing.T) {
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
		t.Errorf("the first 64 events used %d pairs: %v", len(seen), err)
	}
}

func TestCheckList(t *testing.T) {
	t.Parallel()
	const match = `{"eventId": "` + inDoubtID + `"}`
	for out, good := range map[string]bool{
		"[" + match + "]": true, "[]": false, "[" + match + "," + match + "]": false, `[{"eventId": "other"}]`: false, "": false,
	} {
		if err := checkList([]byte(out)); (err == nil) != good {
			t.Errorf("%q: %v", out, err)
		}
	}
}

func TestIdleReport(t *testing.T) {
	t.Parallel()
	i := &idleServer{store: &preloadedStore{name: "s"}, ready: 1, before: counters{rowsRead: 5}, started: counters{rowsRead: 105}, afterIdle: counters{rowsRead: 145}}
	e := &ratio.Experiment{}
	i.report(e, 4*time.Minute)
	s, err := e.Sides[0].Measure(t.Context(), 1)
	if err != nil || len(e.Floors) != 3 {
		t.Fatalf("%+v, %v", e.Floors, err)
	}
	for n, want := range []float64{100, 10, 1} {
		if got := s.Extra[e.Floors[n].Key]; got != want {
			t.Errorf("%s: %v, want %v", e.Floors[n].What, got, want)
		}
	}
}

// TestWholeJob runs experiments at tiny sizes against a real server, Redis and PostgreSQL.
func TestWholeJob(t *testing.T) {
	t.Parallel()
	testdb.Require(t)
	program, err := (&options{}).program(t.Context(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	newFolder := func(t *testing.T, o *options) *fixture {
		t.Helper()
		dir := t.TempDir()
		f := &fixture{dir: filepath.Join(dir, "experiment"), opts: o, program: program}
		home := &fixture{dir: filepath.Join(dir, "preloads"), opts: o, program: program}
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
	tiny := options{pairs: 1, seconds: 0.05, sized: 500, records: 1010, idle: 200 * time.Millisecond}
	for _, c := range []struct {
		experiment
		positive string // a value of the last side
	}{
		{experiment{name: "embedded", build: wholeJob{store: embedded, callers: 16, workload: workload{Clients: 2}}.build}, totalCompletions},
		{experiment{name: "fleet", build: wholeJob{store: postgreSQL, callers: 8, workload: workload{4, 2, 0.5, time.Millisecond}, tenants: 2, nginx: true, databaseDelay: time.Millisecond}.build}, totalCompletions},
		{experiment{name: "regression", build: wholeJob{store: embedded, callers: 8, twoServers: true}.build}, totalCompletions},
		{experiment{name: "storage-size", build: storageSize}, bytesRatio},
		{experiment{name: "list-sql", build: listScaling(postgreSQL)}, listGrowth},
		{experiment{name: "large-store", build: largeStoreThroughput}, peakMiB},
		{experiment{name: "console", build: consoleQueryScaling(embedded)}, callGrowth},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			o := tiny
			o.quick = c.name != "embedded" // waiting for the usage audit takes over a second
			r, err := newFolder(t, &o).run(t.Context(), c.experiment, func(string) {})
			if err != nil {
				t.Fatal(err)
			}
			if last := r.Samples[r.Order[len(r.Order)-1]][0]; last.Extra[c.positive] <= 0 {
				t.Errorf("%s is missing: %+v", c.positive, last)
			}
		})
	}
	throughServer := tiny
	throughServer.binary = program
	for kind, o := range map[storeKind]*options{embedded: &tiny, postgreSQL: &throughServer} {
		t.Run("Preload/"+string(kind), func(t *testing.T) {
			t.Parallel()
			checkPreload(t, newFolder(t, o), kind)
		})
	}
}

// checkPreload checks that the server's tenant has exactly the loaded records, and
// that the idle experiment's counters can be read.
func checkPreload(t *testing.T, f *fixture, kind storeKind) {
	t.Helper()
	l, err := f.preloads.get(t.Context(), kind, f.opts.records)
	if err != nil {
		t.Fatal(err)
	}
	f.subdir("")
	idlers := []*idleServer{{store: l}}
	if err := f.sampleIdleServers(t.Context(), idlers); err != nil {
		t.Fatal(err)
	}
	if last := idlers[0].afterIdle; last[rowsRead]+last[kibRead] <= 0 {
		t.Errorf("nothing was read: %v", last)
	}
	if idlers[0].ready != 1 {
		t.Error("the Bloom filter is not reported as ready")
	}
	if kind == postgreSQL {
		var vacuums int // autovacuum has a counter of its own
		err := withConn(t.Context(), l.url, func(ctx context.Context, conn *pgx.Conn) error {
			return conn.QueryRow(ctx, "SELECT vacuum_count FROM pg_stat_user_tables WHERE relname = 'claims'").Scan(&vacuums)
		})
		if err != nil || vacuums == 0 {
			t.Errorf("the table was not vacuumed: %v", err)
		}
	}
	server := idlers[0].server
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
