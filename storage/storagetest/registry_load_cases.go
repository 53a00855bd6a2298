package storagetest

import (
	"slices"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// These cases cover Registry.Load. It returns the tenants, consumers and API keys that changed since a
// revision, or all of them (Full) for revision 0.
var registryLoadCases = []registryCase{
	{"load/what-changed-since", func(e *registryEnv) {
		e.tenant()
		start := e.load(0)
		if got := e.load(start.Revision); got.Full || got.Revision != start.Revision || got.LastTenant != 7 || rowCount(got) != 0 {
			e.Fatalf("Load without a change = %+v, want no rows at the same revision", got)
		}
		a, b := e.consumer("a"), e.consumer("b")
		got := e.load(start.Revision)
		if got.Full || got.Revision != start.Revision+2 || len(got.Consumers) != 2 || rowCount(got) != 2 {
			e.Fatalf("Load after 2 changes = %+v, want only the 2 new consumers", got)
		}
		wantEqual(e, got.Consumers, []registry.Consumer{a, b})
		a.Note = "changed"
		c := e.change()
		c.Consumers = []registry.Write[registry.Consumer]{registry.Put(a)}
		e.apply(c)
		if got := e.load(b.Revision); rowCount(got) != 1 || got.Consumers[0].Note != "changed" {
			e.Fatalf("Load after an update = %+v, want only the changed consumer", got)
		}
	}},
	{"load/last-audited-change-is-the-newest-or-zero", func(e *registryEnv) {
		for range 3 {
			c := e.change()
			c.Audit = []registry.AuditEntry{{Actor: "k0", Action: "test"}}
			applied := e.apply(c)
			for _, since := range []registry.Revision{0, applied.Revision} {
				got, err := e.Load(e.Context(), since)
				if err != nil || got.LastAudited != c.ID && got.LastAudited != (registry.ID{}) {
					e.Fatalf("Load(%d): LastAudited is %v with error %v, want %v or zero", since, got.LastAudited, err, c.ID)
				}
			}
		}
	}},
	// An incremental load reports deleted rows as tombstones.
	{"load/says-what-is-gone", func(e *registryEnv) {
		e.tenant()
		a := e.consumer("a")
		c := e.change()
		c.Keys = []registry.Write[registry.Key]{registry.Put(aKey("k"))}
		e.apply(c)
		k := e.load(0).Keys[0]
		e.tombstone("a")
		c = e.change()
		c.Keys = []registry.Write[registry.Key]{registry.Delete(k)}
		e.apply(c)
		got := e.load(k.Revision)
		if rowCount(got) != 2 || len(got.Consumers) != 1 || len(got.Keys) != 1 {
			e.Fatalf("Load after 2 deletions = %+v, want a consumer and a key", got)
		}
		gone, key := got.Consumers[0], got.Keys[0]
		if !gone.Deleted || gone.Tenant != 7 || gone.Name != "a" || gone.Version != a.Version+1 || gone.Window != 0 {
			e.Fatalf("deleted consumer = %+v, want a tombstone at the next version, without its settings", gone)
		}
		if !key.Deleted || key.ID != "k" || key.Tenant != 7 || key.Secret != (registry.Hash{}) {
			e.Fatalf("deleted key = %+v, want a tombstone without its secret", key)
		}
		if got := e.load(0); !got.Full || rowCount(got) != 1 {
			e.Fatalf("a full load has tombstones: %+v", got)
		}
		before := got.Revision
		e.dropTenant()
		if got := e.load(before); len(got.Tenants) != 1 || !got.Tenants[0].Deleted || got.Tenants[0].ID != 7 || rowCount(got) != 1 {
			e.Fatalf("Load after deleting the tenant = %+v, want only its tombstone", got)
		}
	}},
	// A revision that the registry never had gets a full load.
	{"load/from-ahead-is-full", func(e *registryEnv) {
		e.tenant()
		want := e.load(0)
		wantEqual(e, e.load(want.Revision+1), want)
		wantEqual(e, e.load(1<<60), want)
		wantEqual(e, e.load(-1), want)
	}},
	{"load/a-row-leads-to-its-audit-entry", func(e *registryEnv) {
		e.tenant()
		e.clock.Advance(time.Microsecond)
		e.consumer("a")
		e.tombstone("a")
		c := e.load(1)
		for _, h := range []registry.Head{e.load(0).Tenants[0].Head, c.Consumers[0].Head} {
			found := e.audit(registry.AuditQuery{Scope: registry.Platform(), From: h.Updated, Until: h.Updated + 1, Limit: 10})
			if !slices.ContainsFunc(found, func(a registry.AuditEntry) bool { return a.Change == h.Change && a.Revision == h.Revision }) {
				e.Fatalf("the change of row %+v is not in the audit entries %+v", h, found)
			}
		}
	}},
	{"load/findings-and-jobs-are-not-in-it", func(e *registryEnv) {
		e.tenant()
		start := e.load(0)
		c := e.change()
		c.Findings = []registry.Write[registry.Finding]{registry.Put(aFinding(1))}
		c.Jobs = []registry.Write[registry.Job]{registry.Put(aJob(1))}
		e.apply(c)
		if got := e.load(start.Revision); got.Revision != start.Revision+1 || rowCount(got) != 0 {
			e.Fatalf("Load = %+v, want the next revision and no rows", got)
		}
	}},
	// Seen records when an API key was last used, at most once per SeenGrain, and raises no revision.
	{"seen/is-coalesced-and-no-change", func(e *registryEnv) {
		e.tenant()
		c := e.change()
		c.Keys = []registry.Write[registry.Key]{registry.Put(aKey("k")), registry.Put(aKey("l"))}
		e.apply(c)
		before, t0 := e.snapshot(), e.now()
		wantLastUsed := func(key string, at, want claim.Time) {
			e.Helper()
			if err := e.Seen(e.Context(), map[string]claim.Time{key: at, "unknown": at, "\x00": at, "\xff": at}); err != nil {
				e.Fatalf("Seen: %v", err)
			}
			got, err := e.Used(e.Context(), []string{"k", "l", "unknown", "\x00", "\xff", "k"})
			if err != nil || got[key] != want || got["unknown"] != 0 {
				e.Fatalf("Used after Seen at %d = %v, %v; want %d", at, got, err, want)
			}
		}
		e.clock.Advance(time.Hour)
		wantLastUsed("k", t0, t0)
		wantLastUsed("k", t0.Add(registry.SeenGrain-time.Microsecond), t0)
		wantLastUsed("k", t0.Add(registry.SeenGrain), t0.Add(registry.SeenGrain))
		wantLastUsed("k", t0, t0.Add(registry.SeenGrain))
		wantLastUsed("l", e.now().Add(time.Hour), e.now()) // a future time is clamped to now
		wantEqual(e, e.snapshot(), before)
		if err := e.Seen(e.Context(), nil); err != nil {
			e.Fatalf("Seen of nothing: %v", err)
		}
		e.Registry = e.Reopen(e.T)
		if got, err := e.Used(e.Context(), []string{"k"}); err != nil || got["k"] != t0.Add(registry.SeenGrain) {
			e.Fatalf("Used after a restart = %v, %v; want the last recorded time", got, err)
		}
	}},
}

func rowCount(c registry.Changes) int { return len(c.Tenants) + len(c.Consumers) + len(c.Keys) }
