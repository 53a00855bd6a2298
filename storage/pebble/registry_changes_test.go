package pebble

import (
	"fmt"
	"reflect"
	"testing"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
)

func applyAudited(t *testing.T, s *Store, c registry.Change) registry.Revision {
	t.Helper()
	c.ID, c.Audit = registry.NewID(), []registry.AuditEntry{{Actor: "test", Action: "test"}}
	applied, err := s.Registry().Apply(t.Context(), c)
	must(t, err)
	return applied.Revision
}

// The registry stores tenants, consumers and jobs. Load returns the rows that changed since a revision.
// It reads them from a bounded list of recent writes if that reaches back far enough, and scans otherwise.
func TestLoadFromRecentWritesEqualsAScan(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: crashdisk.New(), Clock: time.Now})
	r := registryStore{s}
	applyAudited(t, s, registry.Change{Tenants: []registry.Write[registry.Tenant]{registry.Put(registry.Tenant{ID: 1, Name: "t", State: registry.TenantActive})}})
	_, err := r.Load(t.Context(), 0)
	must(t, err)
	const rows = 190 // not a divisor of recentWritesMax, so that it keeps only part of one change
	var last registry.Revision
	for step := range recentWritesMax/rows + 3 {
		var c registry.Change
		for n := range rows {
			row := registry.Consumer{Tenant: 1, Name: fmt.Sprint(step, "-", n)}
			if step > 0 && n%2 == 1 { // rewrite or delete a row of the previous step
				row.Name, row.Version = fmt.Sprint(step-1, "-", n-1), 1
			}
			c.Consumers = append(c.Consumers, registry.Write[registry.Consumer]{Row: row, Delete: row.Version > 0 && n%3 == 0})
		}
		if last = applyAudited(t, s, c); step == 12 {
			must(t, s.flushNow(t.Context()))
		}
	}
	if n := len(s.recentWrites.writes); n != recentWritesMax {
		t.Fatalf("%d writes are listed, want the limit", n)
	}
	// The revisions lie on both sides of the point where the list starts.
	for _, since := range []registry.Revision{1, s.recentWrites.after - 1, s.recentWrites.after, last - 6, last - 1} {
		got, err := r.Load(t.Context(), since)
		must(t, err)
		want := registry.Changes{Revision: got.Revision, At: got.At, LastTenant: 1, Full: got.Full}
		must(t, r.scanRows(t.Context(), &want, since))
		if !reflect.DeepEqual(got.Consumers, want.Consumers) || len(got.Tenants) != len(want.Tenants) {
			t.Errorf("since %d: loaded %d consumers, and a scan finds %d", since, len(got.Consumers), len(want.Consumers))
		}
	}
}

// Load does not return jobs. The list must therefore start at the newest row that Load does return,
// and not at the job's later revision.
func TestJobsWrittenBeforeOpeningCauseNoRescans(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: crashdisk.New(), Clock: time.Now})
	newestRow := applyAudited(t, s, registry.Change{Tenants: []registry.Write[registry.Tenant]{registry.Put(registry.Tenant{ID: 1, Name: "t", State: registry.TenantActive})}})
	applyAudited(t, s, registry.Change{Jobs: []registry.Write[registry.Job]{registry.Put(registry.Job{ID: registry.NewID(), Kind: "k", State: registry.JobDone})}})
	_, err := s.Registry().Load(t.Context(), 0)
	must(t, err)
	if keys, known := s.recentWrites.keysSince(newestRow); !known || len(keys) != 0 {
		t.Errorf("the next Load reads %d rows, and scans: %v; want neither", len(keys), !known)
	}
}

// Round 0 writes notes and flushes them. In memory, round 1 then overwrites every second one, and
// round 2 deletes every third. A scan reads the memtable in windows of at least registryWindowMin keys.
func TestRegistryScanMergesMemtablesWithFlushedRows(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: crashdisk.New(), Clock: time.Now, MemTableBytes: 16 << 20})
	r, want := registryStore{s}, map[string]string{}
	for round := range 3 {
		wait, err := r.write(t.Context(), func(b *builder) { // one commit, because many would fill the log and cause a flush
			for n := round; n < 8*registryWindowMin; n += round + 1 {
				name := fmt.Sprintf("n/%03d", n)
				if round == 2 {
					b.delete(namedKey(tagNote, name))
					delete(want, name)
					continue
				}
				want[name] = fmt.Sprint(round)
				b.set(namedKey(tagNote, name), notePayload(&registry.Note{Doc: []byte(want[name]), Until: claim.Never}))
			}
		})
		must(t, err)
		must(t, wait())
		if round == 0 {
			must(t, s.flushNow(t.Context()))
		}
	}
	s.mu.Lock()
	unflushed := s.mu.memtables.active.registry.Len()
	s.mu.Unlock()
	if unflushed <= registryWindowMin {
		t.Fatalf("the memtable has only %d keys, which fit in one window", unflushed)
	}
	found, err := r.Notes(t.Context(), "n/")
	must(t, err)
	got := map[string]string{}
	for _, n := range found.Notes {
		got[n.Name] = string(n.Doc)
	}
	if !reflect.DeepEqual(got, want) || len(found.Notes) != len(want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// A finding is a problem that is recorded for an operator. Scope limits a query to one tenant, or
// covers the whole platform. Wanted is the ID to look up.
func TestFindingLookupByIDRespectsScopeAndStates(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: crashdisk.New(), Clock: time.Now})
	finding := registry.Finding{ID: registry.NewID(), Tenant: 1, Kind: "k", State: registry.FindingOpen}
	applyAudited(t, s, registry.Change{
		Tenants:  []registry.Write[registry.Tenant]{registry.Put(registry.Tenant{ID: 1, Name: "t", State: registry.TenantActive})},
		Findings: []registry.Write[registry.Finding]{registry.Put(finding)},
	})
	for _, c := range []struct {
		query registry.FindingQuery
		want  int
	}{
		{registry.FindingQuery{Scope: registry.Of(1), Wanted: finding.ID}, 1},
		{registry.FindingQuery{Scope: registry.Platform(), Wanted: finding.ID}, 1},
		{registry.FindingQuery{Scope: registry.Of(2), Wanted: finding.ID}, 0},
		{registry.FindingQuery{Scope: registry.Of(1), Wanted: registry.NewID()}, 0},
		{registry.FindingQuery{Scope: registry.Of(1), Wanted: finding.ID, States: []registry.FindingState{registry.FindingResolved}}, 0},
	} {
		c.query.Limit = 1
		if page, err := s.Registry().Findings(t.Context(), c.query); err != nil || len(page.Findings) != c.want {
			t.Errorf("query %+v: findings = %v, %v; want %d", c.query, page.Findings, err, c.want)
		}
	}
}
