package tenant

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/storage/registry"
)

// TestUnreadableRows: nobody is let in by a row that cannot be read any more, and
// nothing is decided under what it said, or under the default policy; the others
// go on. It is counted and logged, and back when it can be read again.
func TestUnreadableRows(t *testing.T) {
	t.Parallel()
	inWorld(t, nil, func(w *world) {
		text, key := w.shop()
		other, otherKey := stored(1, "claim")
		w.apply(registry.Change{
			Keys:      []registry.Write[registry.Key]{registry.Put(otherKey)},
			Consumers: []registry.Write[registry.Consumer]{registry.Put(registry.Consumer{Tenant: 1, Name: "a/b", Hold: true}), registry.Put(registry.Consumer{Tenant: 1, Name: "c"})},
		})
		w.wait(2 * time.Second)
		good := map[registry.Ref]string{
			registry.TenantRef(1):                  `{"id":1,"name":"shop","state":1}`,
			registry.ConsumerRef(1, "a/b"):         `{"tenant":1,"name":"a/b","hold":true}`,
			{Kind: registry.KindKey, Name: key.ID}: "",
		}
		// nudge gives a row a new version, so that it is loaded, and its document.
		nudge := func(ref registry.Ref, doc string) {
			var c registry.Change
			rows, err := w.registry.RegistryModel.Load(w.Context(), 0)
			if err != nil || len(rows.Unreadable) > 0 {
				w.Fatal(err, rows.Unreadable)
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
			nudge(ref, `{"id":[],"tenant":[]}`)
			shop, known := w.dir.Tenant("shop")
			if known != (ref.Kind != registry.KindTenant) || w.in(text) != (ref.Kind == registry.KindConsumer) || w.in(other) != (ref.Kind != registry.KindTenant) {
				w.Errorf("%s: tenant %v, its key %v, the other %v", ref, known, w.in(text), w.in(other))
			}
			if ref.Kind == registry.KindConsumer {
				if c, declared, err := shop.Consumer("a/b"); c != nil || !declared || !errors.Is(err, ErrFaultyConsumer) {
					w.Errorf("%s: %+v, %v, %v", ref, c, declared, err)
				}
				if c, declared, err := shop.Consumer("c"); c == nil || !declared || err != nil {
					w.Errorf("beside %s: %+v, %v, %v", ref, c, declared, err)
				}
			}
			if s := w.sync.Stats(); s.FaultyRows != 1 || w.sync.Ready() != nil || s.LoadFailures != 0 {
				w.Errorf("%s: %+v, %v", ref, s, w.sync.Ready())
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
			nudge(ref, "")
			shop, known = w.dir.Tenant("shop")
			if !known || !w.in(text) || !w.in(other) || w.sync.Stats().FaultyRows != 0 {
				w.Fatalf("%s is readable again: %v, %v, %v, %+v", ref, known, w.in(text), w.in(other), w.sync.Stats())
			}
			if c, _, err := shop.Consumer("a/b"); err != nil || !c.Policy.Hold {
				w.Errorf("%s is readable again: %+v, %v", ref, c, err)
			}
		}
		w.stop()
		if n := strings.Count(w.log.String(), "invalid stored row"); n != len(good) {
			w.Errorf("%d lines:\n%s", n, &w.log)
		}
	})
}

// TestUnreadableWithoutPlace: names that no row of ours has are counted, and
// nothing else.
func TestUnreadableWithoutPlace(t *testing.T) {
	t.Parallel()
	r := newRows(t, nil)
	faults := r.Merge(&registry.Changes{Full: true, Revision: 1, Unreadable: []registry.Fault{
		{Stored: registry.Stored{Ref: registry.Ref{Kind: registry.KindConsumer, Name: "x"}}, Err: registry.ErrDocument},
		{Stored: registry.Stored{Ref: registry.Ref{Kind: registry.KindTenant, Name: "1/c"}}, Err: registry.ErrDocument},
	}})
	if len(faults) != 2 || r.Faulty() != 2 || r.Table().byID.Len() != 0 {
		t.Errorf("%v, %d", faults, r.Faulty())
	}
}

// TestStale: only where it was asked for, and only while Loads fail.
func TestStale(t *testing.T) {
	t.Parallel()
	for _, most := range []time.Duration{0, AgeMaxMin} {
		inWorld(t, func(_ *world, cfg *SyncConfig) { cfg.AgeMax = most }, func(w *world) {
			text, _ := w.shop()
			w.wait(time.Minute)
			if w.sync.Stale(time.Now()) {
				t.Error("while Loads succeed")
			}
			w.registry.set(func() { w.registry.mu.broken = registry.ErrInvalid })
			w.wait(AgeMaxMin - time.Second)
			if w.sync.Stale(time.Now()) {
				t.Error("too early")
			}
			w.wait(2 * time.Second)
			if w.sync.Stale(time.Now()) != (most > 0) || !w.in(text) {
				t.Errorf("at most %v: stale %v", most, w.sync.Stale(time.Now()))
			}
			w.registry.set(func() { w.registry.mu.broken = nil })
			w.wait(2 * time.Second)
			if w.sync.Stale(time.Now()) {
				t.Error("when they succeed again")
			}
		})
	}
}

// TestFirst: what it loaded is in force before Run, and is not loaded again.
func TestFirst(t *testing.T) {
	t.Parallel()
	told := 0
	inWorld(t, func(w *world, cfg *SyncConfig) {
		text, _ := w.shop()
		cfg.OnChange = func(*registry.Changes) { told++ }
		s, err := NewSyncer(*cfg)
		if err != nil {
			t.Fatal(err)
		}
		c, err := s.First(w.Context())
		if err != nil || s.Ready() != nil || !w.in(text) || len(c.Keys) != 1 || told != 1 || w.registry.asked() != 1 {
			t.Errorf("%v, %v, %v, %+v, told %d, asked %d", err, s.Ready(), w.in(text), c, told, w.registry.asked())
		}
		if err := s.load(w.Context(), time.Now()); err != nil || told != 1 {
			t.Errorf("the next: %v, told %d", err, told)
		}
	}, func(*world) {})
}
