package tenant

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/storage/registry"
)

// The test corrupts a tenant, a consumer and a key in turn. The server must use neither the
// row's old content nor a default. It counts and logs the row, and other rows keep working.
func TestCorruptRowIsDisabledUntilItIsReadableAgain(t *testing.T) {
	t.Parallel()
	withSyncer(t, nil, func(w *syncFixture) {
		text, key := w.addShop()
		other, otherKey := newKeyRow(1, "claim")
		w.apply(registry.Change{
			Keys:      []registry.Write[registry.Key]{registry.Put(otherKey)},
			Consumers: []registry.Write[registry.Consumer]{registry.Put(registry.Consumer{Tenant: 1, Name: "a/b", Hold: true}), registry.Put(registry.Consumer{Tenant: 1, Name: "c"})},
		})
		w.wait(2 * time.Second)
		// These are the rows to corrupt, each with the JSON that repairs it. The key's is built below.
		good := map[registry.Ref]string{
			registry.TenantRef(1):                  `{"id":1,"name":"shop","state":1}`,
			registry.ConsumerRef(1, "a/b"):         `{"tenant":1,"name":"a/b","hold":true}`,
			{Kind: registry.KindKey, Name: key.ID}: "",
		}
		// rewrite gives a row a new version, so that the server loads it. A doc replaces its stored JSON.
		rewrite := func(ref registry.Ref, doc string) {
			var c registry.Change
			rows, err := w.registry.RegistryModel.Load(w.Context(), 0)
			if err != nil || len(rows.Unreadable) > 0 {
				w.Fatalf("Load = %v with unreadable rows %v, want neither", err, rows.Unreadable)
			}
			switch ref.Kind {
			case registry.KindTenant:
				c.Tenants = []registry.Write[registry.Tenant]{registry.Put(rows.Tenants[0])}
			case registry.KindConsumer:
				for _, row := range rows.Consumers {
					if row.Name == "a/b" {
						c.Consumers = append(c.Consumers, registry.Put(row))
					}
				}
			default:
				for _, row := range rows.Keys {
					if row.ID == key.ID {
						c.Keys = append(c.Keys, registry.Put(row))
					}
				}
			}
			w.apply(c)
			if doc != "" {
				w.registry.Scribble(ref, doc)
			}
			w.wait(2 * time.Second)
		}
		for ref := range good {
			rewrite(ref, `{"id":[],"tenant":[]}`)
			shop, known := w.dir.Tenant("shop")
			// A corrupt tenant disables itself and both keys, a key only itself, and a consumer no key.
			if known != (ref.Kind != registry.KindTenant) || w.accepts(text) != (ref.Kind == registry.KindConsumer) || w.accepts(other) != (ref.Kind != registry.KindTenant) {
				w.Errorf("corrupt %s: tenant found = %v, first key accepted = %v, second = %v; want only what depends on that row disabled", ref, known, w.accepts(text), w.accepts(other))
			}
			if ref.Kind == registry.KindConsumer {
				if c, declared, err := shop.Consumer("a/b"); c != nil || !declared || !errors.Is(err, ErrFaultyConsumer) {
					w.Errorf("corrupt %s: consumer = %+v, %v, %v; want declared with ErrFaultyConsumer", ref, c, declared, err)
				}
				if c, declared, err := shop.Consumer("c"); c == nil || !declared || err != nil {
					w.Errorf("corrupt %s: the other consumer = %+v, %v, %v; want it usable", ref, c, declared, err)
				}
			}
			if s := w.sync.Stats(); s.FaultyRows != 1 || w.sync.Ready() != nil || s.LoadFailures != 0 {
				w.Errorf("corrupt %s: stats = %+v, Ready = %v; want 1 invalid row, no failed Loads and nil", ref, s, w.sync.Ready())
			}
			doc := good[ref]
			if doc == "" {
				hash, err := key.Secret.MarshalText()
				if err != nil {
					w.Fatal(err)
				}
				doc = `{"id":"` + key.ID + `","tenant":1,"secret":"` + string(hash) + `","scopes":["claim"]}`
			}
			w.registry.Scribble(ref, doc)
			rewrite(ref, "")
			shop, known = w.dir.Tenant("shop")
			if !known || !w.accepts(text) || !w.accepts(other) || w.sync.Stats().FaultyRows != 0 {
				w.Fatalf("repaired %s: tenant found = %v, keys accepted = %v and %v, stats = %+v; want all true and no invalid rows", ref, known, w.accepts(text), w.accepts(other), w.sync.Stats())
			}
			if c, _, err := shop.Consumer("a/b"); err != nil || !c.Policy.Hold {
				w.Errorf("repaired %s: consumer = %+v, %v; want its HOLD policy", ref, c, err)
			}
		}
		w.stop()
		if n := strings.Count(w.log.String(), "invalid stored row"); n != len(good) {
			w.Errorf("%d log lines about invalid rows, want 3:\n%s", n, &w.log)
		}
	})
}

func TestCorruptRowWithAMalformedNameIsOnlyCounted(t *testing.T) {
	t.Parallel()
	r := newRows(t, nil)
	errs := r.Merge(&registry.Changes{Full: true, Revision: 1, Unreadable: []registry.Fault{
		{Stored: registry.Stored{Ref: registry.Ref{Kind: registry.KindConsumer, Name: "x"}}, Err: registry.ErrDocument},
		{Stored: registry.Stored{Ref: registry.Ref{Kind: registry.KindTenant, Name: "1/c"}}, Err: registry.ErrDocument},
	}})
	if len(errs) != 2 || r.Faulty() != 2 || r.Table().byID.Len() != 0 {
		t.Errorf("errors = %v with %d invalid rows, want 2 of each and no tenant", errs, r.Faulty())
	}
}

// An AgeMax of 0 turns the check off.
func TestCacheIsStaleOnlyAfterLoadsFailForAgeMax(t *testing.T) {
	t.Parallel()
	for _, ageMax := range []time.Duration{0, AgeMaxMin} {
		withSyncer(t, func(_ *syncFixture, cfg *SyncConfig) { cfg.AgeMax = ageMax }, func(w *syncFixture) {
			text, _ := w.addShop()
			w.wait(time.Minute)
			if w.sync.Stale(time.Now()) {
				t.Error("Stale = true while Loads succeed")
			}
			w.registry.withLock(func() { w.registry.mu.loadErr = registry.ErrInvalid })
			w.wait(AgeMaxMin - time.Second)
			if w.sync.Stale(time.Now()) {
				t.Error("Stale = true before AgeMax has passed")
			}
			w.wait(2 * time.Second)
			if w.sync.Stale(time.Now()) != (ageMax > 0) || !w.accepts(text) {
				t.Errorf("AgeMax %v: Stale = %v, want true only if AgeMax is set, with the key still cached", ageMax, w.sync.Stale(time.Now()))
			}
			w.registry.withLock(func() { w.registry.mu.loadErr = nil })
			w.wait(2 * time.Second)
			if w.sync.Stale(time.Now()) {
				t.Error("Stale = true after Loads have recovered")
			}
		})
	}
}

func TestFirstLoadTakesEffectBeforeRunAndIsNotRepeated(t *testing.T) {
	t.Parallel()
	notifications := 0
	withSyncer(t, func(w *syncFixture, cfg *SyncConfig) {
		text, _ := w.addShop()
		cfg.OnChange = func(*registry.Changes) { notifications++ }
		s, err := NewSyncer(*cfg)
		if err != nil {
			t.Fatal(err)
		}
		c, err := s.First(w.Context())
		if err != nil || s.Ready() != nil || !w.accepts(text) || len(c.Keys) != 1 || notifications != 1 || w.registry.loadCount() != 1 {
			t.Errorf("First = %v, Ready = %v, accepted = %v, changes %+v, %d OnChange calls, %d Loads; want the key in effect after one of each", err, s.Ready(), w.accepts(text), c, notifications, w.registry.loadCount())
		}
		if err := s.load(w.Context(), time.Now()); err != nil || notifications != 1 {
			t.Errorf("the next load = %v with %d OnChange calls in total, want nil and 1", err, notifications)
		}
	}, func(*syncFixture) {})
}

func TestCacheIsStaleByDefaultIfLoadsKeepFailingWithoutAnOutage(t *testing.T) {
	t.Parallel()
	for upFor, want := range map[time.Duration]bool{0: false, time.Second: false, time.Hour: true} {
		withSyncer(t, func(_ *syncFixture, cfg *SyncConfig) { cfg.StoreUpFor = func() time.Duration { return upFor } }, func(w *syncFixture) {
			w.addShop()
			w.wait(time.Minute)
			w.registry.withLock(func() { w.registry.mu.loadErr = registry.ErrInvalid })
			w.wait(blindMax - 2*IntervalDefault)
			if w.sync.Stale(time.Now()) {
				t.Errorf("store up for %v: Stale = true before the limit", upFor)
			}
			w.wait(3 * IntervalDefault)
			if got := w.sync.Stale(time.Now()); got != want {
				t.Errorf("store up for %v: Stale = %v, want %v", upFor, got, want)
			}
		})
	}
}
