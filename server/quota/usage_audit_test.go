package quota

import (
	"encoding/json"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

func (w *world) put(j registry.Job) {
	w.t.Helper()
	if _, err := w.Apply(w.t.Context(), registry.Change{ID: registry.NewID(), Jobs: []registry.Write[registry.Job]{registry.Put(j)}}); err != nil {
		w.t.Fatal(err)
	}
}

// TestAuditResumesElsewhere: another server continues, and reads no record twice.
func TestAuditResumesElsewhere(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.fill(1, "mail", 3500)
		w.mu.tally = func(claim.TenantID) error { time.Sleep(time.Second); return nil }
		a := w.replica("a")
		time.Sleep(7 * time.Second)
		a.stop()
		if u := a.usage(); u.Keys != 2000 || u.Report != nil {
			t.Errorf("after two steps: %+v", u)
		}
		b := w.replica("b")
		time.Sleep(LookDefault)
		w.set(func() {
			if u, s := b.usage(), b.Stats(); u.Keys != 3500 || w.mu.rows != 3500 || s != (CensusStats{Rounds: 1, Tenants: 1, Steps: 2}) {
				t.Errorf("%+v, %+v, %d records read", u, s, w.mu.rows)
			}
		})
	})
}

// TestAuditCorrectsDrift: in both directions, at once on request and otherwise in time.
func TestAuditCorrectsDrift(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		a := w.replica("a")
		time.Sleep(LookDefault)
		w.fill(1, "crashed", 7)
		time.Sleep(IntervalDefault)
		if u := a.usage(); u.Keys != 7 {
			t.Errorf("uncounted records: %+v", u)
		}
		a.quotas.Note(1, Delta{Keys: 100})
		a.quotas.Recount(1)
		time.Sleep(3 * syncPeriod)
		if u := a.usage(); u.Keys != 7 {
			t.Errorf("after Recount: %+v", u)
		}
	})
}

// TestOneTenantHoldsUpNoOther: neither one that fails nor one that takes long.
func TestOneTenantHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		w.fill(2, "mail", 4500)
		w.mu.tally = func(id claim.TenantID) error {
			if id == 1 {
				return storage.ErrUnavailable
			}
			if id == 2 {
				time.Sleep(10 * time.Second)
			}
			return nil
		}
		a := w.replica("a")
		time.Sleep(2 * turnMax)
		for id, want := range map[claim.TenantID]bool{1: false, 2: false, 3: true} {
			if audited := a.quotas.Usage(id, &Limits{}).Report != nil; audited != want {
				t.Errorf("tenant %d is audited: %v", id, audited)
			}
		}
	})
}

// TestUnusableLedger: it is replaced by a new count.
func TestUnusableLedger(t *testing.T) {
	t.Parallel()
	for name, params := range map[string]string{
		"of another shape":        `{"counts": 5}`,
		"from a later clock":      `{"audited_us": 4000000000000000}`,
		"another store's cursor":  `{"audit": {"cutoff_us": 1, "cursor": "bm9uc2Vuc2U=", "counts": {}}}`,
		"an audit without counts": `{"audit": {"cutoff_us": 1}}`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, 1)
				w.fill(1, "mail", 5)
				w.put(registry.Job{ID: ledgerID(1), Tenant: 1, Kind: JobKind, State: ledgerState, Params: json.RawMessage(params)})
				a := w.replica("a")
				time.Sleep(2 * LookDefault)
				if u := a.usage(); u.Keys != 5 || u.Report == nil {
					t.Errorf("%+v", u)
				}
			})
		})
	}
}

// TestBesideEarlierRelease: its lease and reports stay its own, and its claims are
// counted soon after it stops.
func TestBesideEarlierRelease(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.put(registry.Job{ID: JobID(1), Tenant: 1, Kind: JobKind, State: registry.JobRunning, Params: json.RawMessage(`{"total":{"keys":9}}`)})
		cfg := CensusConfig{Tenants: w.tenants, Owner: "new", Registry: w, Store: w, Interval: 1000 * time.Hour}
		a := w.start(cfg)
		for i := range 5 {
			l, held, err := w.Lease(t.Context(), LeaseName, "old", leaseTTL)
			if err != nil || !held {
				t.Fatalf("held %v, %v", held, err)
			}
			if _, err := w.SaveCursor(t.Context(), LeaseName, l.Fence, fmt.Appendf(nil, `{"began_us":%d}`, claim.FromTime(time.Now()))); err != nil {
				t.Fatal(err)
			}
			w.fill(1, fmt.Sprint("old", i), 1)
			time.Sleep(IntervalDefault)
		}
		if old := w.jobs(registry.JobRunning)[1]; old.Version != 1 || a.Stats().Tenants != 1 {
			t.Errorf("during the upgrade: %+v, %+v", old, a.Stats())
		}
		time.Sleep(2 * legacyQuiet)
		if u := a.usage(); u.Keys != 5 || a.Stats().Tenants != 2 {
			t.Errorf("after the upgrade: %+v, %+v", u, a.Stats())
		}
		a.stop()
		time.Sleep(obsoleteAfter)
		w.start(cfg)
		synctest.Wait()
		if left := w.jobs(registry.JobRunning); len(left) != 0 {
			t.Errorf("a day later: %+v", left)
		}
	})
}

// TestUnreadableLedger: the registry refuses to overwrite it, so it is deleted first.
func TestUnreadableLedger(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.fill(1, "mail", 5)
		w.put(registry.Job{ID: ledgerID(1), Tenant: 1, Kind: JobKind, State: ledgerState})
		w.Scribble(registry.Ref{Kind: registry.KindJob, Name: ledgerID(1).String()}, "not JSON")
		a := w.replica("a")
		time.Sleep(LookDefault)
		if u := a.usage(); u.Keys != 5 || u.Report == nil {
			t.Errorf("%+v", u)
		}
	})
}
