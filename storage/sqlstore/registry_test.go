package sqlstore_test

import (
	"testing"

	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/storagetest"
)

func registryOpener(change func(*sqlstore.Config)) storagetest.RegistryOpener {
	return func(t storagetest.T, clock *storagetest.Clock) storagetest.RegistryHandle {
		url := cleanSchema(t)
		s := openStore(t, url, clock, 0, change)
		return storagetest.RegistryHandle{Registry: s.Registry(), Reopen: func(t storagetest.T) registry.Registry {
			if err := s.Close(); err != nil {
				t.Fatalf("close: %v", err)
			}
			s = openStore(t, url, clock, 0, change)
			return s.Registry()
		}}
	}
}

func TestRegistryConformance(t *testing.T) {
	t.Parallel()
	t.Run("read committed", func(t *testing.T) {
		t.Parallel()
		storagetest.RunRegistry(t, registryOpener(nil))
	})
	t.Run("serializable", func(t *testing.T) {
		t.Parallel()
		storagetest.RunRegistry(t, registryOpener(serializable))
	})
}

// LastAudited is the ID of the latest change with an audit entry. It distinguishes the registry's
// states before and after a failover, even if the clock stands still, as it does here. The
// conformance suite lets a store leave it zero, but a database can fail over under a running server.
func TestLoadReportsTheLastAuditedChangeWhenTimesAreEqual(t *testing.T) {
	t.Parallel()
	r := openStore(t, cleanSchema(t), storagetest.NewClock(storagetest.Start), 0, nil).Registry()
	audit := []registry.AuditEntry{{Actor: "k0", Action: "test"}}
	job := func(n byte) []registry.Write[registry.Job] {
		return []registry.Write[registry.Job]{registry.Put(registry.Job{ID: registry.ID{n}, Kind: "x", State: registry.JobPending})}
	}
	for _, step := range []struct {
		change registry.Change
		want   registry.ID
	}{
		{registry.Change{ID: registry.ID{1}, Jobs: job(1)}, registry.ID{}},
		{registry.Change{ID: registry.ID{9}, Audit: audit}, registry.ID{9}},
		{registry.Change{ID: registry.ID{2}, Audit: audit}, registry.ID{2}},
		{registry.Change{ID: registry.ID{3}, Jobs: job(3)}, registry.ID{2}},
	} {
		applied, err := r.Apply(t.Context(), step.change)
		if err != nil {
			t.Fatalf("Apply(%v): %v", step.change.ID, err)
		}
		for _, since := range []registry.Revision{0, applied.Revision} {
			if got, err := r.Load(t.Context(), since); err != nil || got.LastAudited != step.want {
				t.Errorf("Load(%d) after change %v: LastAudited is %v with error %v, want %v", since, step.change.ID, got.LastAudited, err, step.want)
			}
		}
	}
}
