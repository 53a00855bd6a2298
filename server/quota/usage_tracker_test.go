package quota

import (
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/storage/registry"
)

// TestFindings: raised at 80 %, once for a month, whoever counts.
func TestFindings(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 2)
		w.fill(1, "mail", 80)
		w.fill(2, "mail", 79)
		w.set(func() {
			for i := range w.mu.tenants {
				w.mu.tenants[i].Limits = Limits{Keys: 100, LiveLeases: 1, InDoubt: 10}
			}
		})
		a := w.replica("a")
		time.Sleep(IntervalDefault + 2*LookDefault)
		found := w.findings()
		if len(found) != 1 || found[0].Tenant != 1 || found[0].Kind != "quota.keys" || found[0].State != registry.FindingOpen {
			t.Fatalf("findings: %+v", found)
		}
		var d findingDetails
		if err := json.Unmarshal(found[0].Details, &d); err != nil || d != (findingDetails{"keys", 80, 100}) {
			t.Errorf("details: %+v, %v", d, err)
		}
		a.stop()
		f := found[0]
		f.State = registry.FindingResolved
		if _, err := w.Apply(t.Context(), registry.Change{ID: registry.NewID(), Findings: []registry.Write[registry.Finding]{registry.Put(f)}}); err != nil {
			t.Fatal(err)
		}
		b := w.replica("b") // does not remember
		time.Sleep(2 * IntervalDefault)
		if found := w.findings(); len(found) != 1 || found[0].State != registry.FindingResolved || b.Stats().Failures != 0 {
			t.Errorf("resolved, and then: %+v, %+v", found, b.Stats())
		}
		w.set(func() { w.mu.tenants[1].Limits.Bytes = 79*200 + 100 })
		time.Sleep(IntervalDefault + LookDefault)
		if found := w.findings(); len(found) != 2 {
			t.Errorf("another quota: %d findings", len(found))
		}
		b.stop() // nobody counts until ten minutes before the month ends
		now := time.Now().UTC()
		time.Sleep(time.Date(now.Year(), now.Month()+1, 1, 0, -10, 0, 0, time.UTC).Sub(now))
		w.fill(1, "late", 80) // the first ones have expired
		w.fill(2, "late", 79)
		w.replica("c")
		time.Sleep(2 * LookDefault)
		if found := w.findings(); len(found) != 2 {
			t.Errorf("still the same month: %d findings", len(found))
		}
		time.Sleep(20 * time.Minute)
		if found := w.findings(); len(found) != 4 {
			t.Errorf("the next month: %d findings", len(found))
		}
	})
}

func TestNear(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		used, limit int64
		want        bool
	}{{80, 100, true}, {79, 100, false}, {4, 5, true}, {3, 5, false}, {1 << 60, 0, false}, {0, 1, false}, {1, 1, true}, {1 << 62, 1 << 62, true}} {
		if got := nearLimit(row.used, row.limit); got != row.want {
			t.Errorf("%d of %d: %v", row.used, row.limit, got)
		}
	}
}

func TestRunOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := newWorld(t, 0).replica("a")
		time.Sleep(time.Second)
		if err := a.Run(t.Context()); err == nil {
			t.Error("Run ran twice")
		}
	})
}

// TestGoneTenant: its ledger is deleted, but not while it may only be new to this server.
func TestGoneTenant(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 2)
		w.fill(2, "mail", 5)
		a := w.replica("a")
		time.Sleep(LookDefault)
		w.set(func() { w.mu.tenants = w.mu.tenants[:1] })
		time.Sleep(2 * IntervalDefault)
		if u := a.quotas.Usage(2, &Limits{}); u.Keys != 0 || len(w.jobs(ledgerState)) != 2 {
			t.Errorf("soon after: %+v, %d ledgers", u, len(w.jobs(ledgerState)))
		}
		a.stop()
		time.Sleep(obsoleteAfter)
		w.replica("b")
		time.Sleep(LookDefault)
		if left := w.jobs(ledgerState); len(left) != 1 || left[1].ID != ledgerID(1) {
			t.Errorf("a day later: %+v", left)
		}
	})
}
