package tenant

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// marker makes marks in a registry.
type marker struct {
	*testing.T
	rows *storagetest.RegistryModel
	made byte
}

func (m *marker) read() *Marks {
	m.Helper()
	marks, err := ReadMarks(m.Context(), m.rows)
	if err != nil {
		m.Fatal(err)
	}
	return marks
}

func (m *marker) put(jobs ...registry.Write[registry.Job]) {
	m.Helper()
	m.made++
	if _, err := m.rows.Apply(m.Context(), registry.Change{
		ID: registry.ID{7, m.made}, Jobs: jobs, Audit: []registry.AuditEntry{{Actor: "test", Action: "test"}},
	}); err != nil {
		m.Fatal(err)
	}
}

// mark puts a mark in force, in place of those that are seen in marks.
func (m *marker) mark(seen *Marks, next RestoreMark) {
	m.Helper()
	jobs, err := seen.Replace(&next)
	if err != nil {
		m.Fatal(err)
	}
	m.put(jobs...)
}

func TestMarks(t *testing.T) {
	t.Parallel()
	none := &Marks{}
	at := claim.FromTime(storagetest.Start)
	job := func(id registry.ID, of claim.TenantID, kind, params string) registry.Write[registry.Job] {
		return registry.Put(registry.Job{ID: id, Tenant: of, Kind: kind, State: registry.JobRunning, Params: []byte(params)})
	}
	for name, c := range map[string]struct {
		make func(*marker)
		want Restored
	}{
		"none":     {func(*marker) {}, Restored{}},
		"one":      {func(m *marker) { m.mark(none, RestoreMark{At: 5}) }, Restored{At: 5, Open: true}},
		"accepted": {func(m *marker) { m.mark(none, RestoreMark{At: 5, Accepted: 6}) }, Restored{At: 5, Open: false}},
		"one after another": {func(m *marker) {
			m.mark(none, RestoreMark{At: 5})
			m.mark(m.read(), RestoreMark{At: 5, Accepted: 6})
		}, Restored{At: 5, Open: false}},
		"two at once, the later first": {func(m *marker) { m.mark(none, RestoreMark{At: 9}); m.mark(none, RestoreMark{At: 5}) }, Restored{At: 9, Open: true}},
		"two at once, the later last":  {func(m *marker) { m.mark(none, RestoreMark{At: 5}); m.mark(none, RestoreMark{At: 9}) }, Restored{At: 9, Open: true}},
		"an open one and then an accepted one": {func(m *marker) {
			m.mark(none, RestoreMark{At: 9})
			m.mark(none, RestoreMark{At: 5, Accepted: 6})
		}, Restored{At: 9, Open: true}},
		"an accepted one and then an open one": {func(m *marker) {
			m.mark(none, RestoreMark{At: 9, Accepted: 10})
			m.mark(none, RestoreMark{At: 5})
		}, Restored{At: 9, Open: true}},
		"unreadable": {func(m *marker) {
			m.mark(none, RestoreMark{At: 5, Accepted: 6})
			m.rows.Scribble(registry.Ref{Kind: registry.KindJob, Name: m.read().jobs[0].ID.String()}, "{")
		}, Restored{At: at, Open: true}},
		"unreadable, and marked anew": {func(m *marker) {
			m.mark(none, RestoreMark{At: 5})
			m.rows.Scribble(registry.Ref{Kind: registry.KindJob, Name: m.read().jobs[0].ID.String()}, "{")
			m.mark(m.read(), RestoreMark{At: at, Accepted: at})
		}, Restored{At: at, Open: false}},
		"without parameters": {func(m *marker) { m.put(job(registry.ID{1}, 0, restoreKind, `{}`)) }, Restored{At: at, Open: true}},
		"other jobs": {func(m *marker) {
			m.put(job(registry.ID{1}, 0, "sweep.pause", `{"at_us":5}`), job(registry.ID{2}, 3, restoreKind, `{"at_us":5}`), job(registry.ID{3}, 0, "x", `{}`))
			m.rows.Scribble(registry.Ref{Kind: registry.KindJob, Name: registry.ID{3}.String()}, "{")
		}, Restored{}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := &marker{T: t, rows: storagetest.NewRegistryModel(storagetest.NewClock(storagetest.Start).Now)}
			c.make(m)
			if got := m.read().Restored(); got != c.want {
				t.Errorf("%+v, want %+v", got, c.want)
			}
		})
	}
}

// restoreConfig is a configured tenant.
func restoreConfig(t *testing.T) (*Table, string) {
	t.Helper()
	text, key := NewKey("test")
	table, err := NewTable([]Config{{ID: 9, Name: "fixed", Keys: []Key{key}, Consumers: []ConsumerConfig{{Name: "orders"}}}})
	if err != nil {
		t.Fatal(err)
	}
	return table, text
}

// TestMarksAreInForceWithin5s: on each of two servers, at whatever moment of Loads that
// take as long as they may, for tenants of the configuration and of the registry, and
// for consumers that are declared and that are not.
func TestMarksAreInForceWithin5s(t *testing.T) {
	t.Parallel()
	for _, offset := range []time.Duration{0, 300 * time.Millisecond, 1700 * time.Millisecond, 2900 * time.Millisecond} {
		var other *Syncer
		second := NewDirectory(&Table{})
		table, fixed := restoreConfig(t)
		inWorld(t, func(w *world, cfg *SyncConfig) {
			cfg.Configured, cfg.Interval = table, IntervalMax
			w.registry.mu.withRestore = LoadTimeout - time.Millisecond
			two := *cfg
			two.Directory = second
			var err error
			if other, err = NewSyncer(two); err != nil {
				t.Fatal(err)
			}
		}, func(w *world) {
			ctx, cancel := context.WithCancel(w.Context())
			var run sync.WaitGroup
			run.Go(func() { _ = other.Run(ctx) })
			defer run.Wait()
			defer cancel()
			text, _ := w.shop()
			w.apply(registry.Change{Consumers: []registry.Write[registry.Consumer]{registry.Put(registry.Consumer{Tenant: 1, Name: "orders", Window: time.Hour})}})
			w.wait(5*time.Second + offset)
			m := &marker{T: w.T, rows: w.registry.RegistryModel}
			versions := [2]map[string]bool{{}, {}}
			for n, want := range []RestoreMark{{}, {At: 5}, {At: 5, Accepted: 6}, {At: 9}} {
				if n > 0 {
					m.mark(m.read(), want)
					w.wait(5*time.Second - 10*time.Millisecond)
				}
				for i, dir := range []*Directory{w.dir, second} {
					if got := dir.Table().Restored(); got != (Restored{At: want.At, Open: want.At != 0 && want.Accepted == 0}) {
						w.Errorf("offset %v, mark %d, server %d: %+v", offset, n, i, got)
					}
					for _, credential := range []string{text, fixed} {
						restoredPolicies(w.T, dir, credential, dir.Table().Restored(), versions[i])
					}
				}
			}
			if len(versions[0]) != 3*4 || len(versions[1]) != 3*4 { // undeclared ones have the same default policy
				w.Errorf("versions %v", versions)
			}
		})
	}
}

// restoredPolicies checks the policies that a key leads to, and notes their versions.
func restoredPolicies(t *testing.T, dir *Directory, credential string, want Restored, versions map[string]bool) {
	t.Helper()
	p, ok := dir.Authenticate(credential, time.Now())
	if !ok {
		t.Fatal("nobody is let in")
	}
	found, _ := dir.Tenant(p.TenantName())
	if found != p.Tenant {
		t.Error("the key leads to another tenant than the name")
	}
	for _, name := range []string{"orders", "undeclared"} {
		c, _, err := p.Tenant.Consumer(name)
		if err != nil {
			t.Fatal(err)
		}
		if got := (Restored{At: c.History.Restored, Open: c.RestoreOpen}); got != want {
			t.Errorf("%s of %s: %+v, want %+v", name, p.TenantName(), got, want)
		}
		// The configured consumer has another window.
		versions[name+c.Policy.Window.String()+c.Version] = true
	}
}

// TestMarksThatCannotBeRead: who does not know them is not ready, and who knew them
// goes on with them.
func TestMarksThatCannotBeRead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rows := &jobless{RegistryModel: storagetest.NewRegistryModel(time.Now)}
		dir := NewDirectory(&Table{})
		s, err := NewSyncer(SyncConfig{Registry: rows, Directory: dir, Clock: time.Now})
		if err != nil {
			t.Fatal(err)
		}
		m := &marker{T: t, rows: rows.RegistryModel}
		m.mark(&Marks{}, RestoreMark{At: 5})
		rows.away = true
		if _, err := s.First(t.Context()); err == nil || s.Ready() == nil {
			t.Errorf("ready without marks: %v", err)
		}
		rows.away = false
		if _, err := s.First(t.Context()); err != nil || !dir.Table().Restored().Open {
			t.Errorf("%v, %+v", err, dir.Table().Restored())
		}
		m.mark(m.read(), RestoreMark{At: 5, Accepted: 6})
		rows.away = true
		if err := s.load(t.Context(), time.Now()); err == nil || !dir.Table().Restored().Open {
			t.Errorf("%v, %+v", err, dir.Table().Restored())
		}
		rows.away = false
		if err := s.load(t.Context(), time.Now()); err != nil || dir.Table().Restored().Open {
			t.Errorf("%v, %+v", err, dir.Table().Restored())
		}
		asked := rows.asked
		if err := s.load(t.Context(), time.Now()); err != nil || rows.asked != asked {
			t.Errorf("%v: marks are read where nothing has changed", err)
		}
	})
}

// jobless is a registry whose jobs cannot be read while it is away.
type jobless struct {
	*storagetest.RegistryModel
	away  bool
	asked int
}

func (j *jobless) Jobs(ctx context.Context, q registry.JobQuery) (registry.JobPage, error) {
	if j.asked++; j.away {
		return registry.JobPage{}, storage.ErrUnavailable
	}
	return j.RegistryModel.Jobs(ctx, q)
}

// TestRestoreIsReported: each server that sees a registry go back counts it, and all of
// them raise one finding. Nobody marks it by himself.
func TestRestoreIsReported(t *testing.T) {
	t.Parallel()
	for name, since := range map[string]int{"nothing since": 0, "as much since": 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var other *Syncer
			inWorld(t, func(_ *world, cfg *SyncConfig) {
				two := *cfg
				two.Directory = NewDirectory(&Table{})
				var err error
				if other, err = NewSyncer(two); err != nil {
					t.Fatal(err)
				}
			}, func(w *world) {
				ctx, cancel := context.WithCancel(w.Context())
				var run sync.WaitGroup
				run.Go(func() { _ = other.Run(ctx) })
				defer run.Wait()
				defer cancel()
				_, key := w.shop()
				restore := w.registry.Backup()
				w.revoke(key)
				w.wait(1500 * time.Millisecond)
				restore()
				for range since {
					w.revoke(key)
				}
				w.wait(5 * time.Second)
				if a, b := w.sync.Stats().Restores, other.Stats().Restores; a != 1 || b != 1 {
					w.Errorf("noticed %d and %d times", a, b)
				}
				page, err := w.registry.Findings(w.Context(), registry.FindingQuery{Scope: registry.Platform(), Limit: 10})
				if err != nil || len(page.Findings) != 1 || page.Findings[0].Kind != restoredKind ||
					!strings.Contains(string(page.Findings[0].Details), "warifu restore mark") {
					w.Errorf("%+v, %v", page.Findings, err)
				}
				if w.dir.Table().Restored() != (Restored{}) {
					w.Error("it is marked")
				}
			})
		})
	}
}

// TestUsesOutliveMarks: when a key was used last is not forgotten with the table, and
// keys of the platform, which lead to no tenant, stay too.
func TestUsesOutliveMarks(t *testing.T) {
	t.Parallel()
	table, _ := restoreConfig(t)
	r := newRows(t, table)
	text, key := stored(1, "claim")
	operators, operator := stored(0, "admin:platform")
	r.Merge(&registry.Changes{Revision: 1, Full: true, Tenants: []registry.Tenant{team(1, "shop", active)}, Keys: []registry.Key{key, operator}})
	dir := NewDirectory(r.Table())
	dir.Authenticate(text, now)
	r.Restore(Restored{At: 5, Open: true})
	dir.Swap(r.Table())
	if _, ok := dir.Authenticate(operators, now); !ok {
		t.Error("the operator is not let in")
	}
	if used := dir.Used(); !slices.Contains(slices.Collect(func(yield func(string) bool) {
		for id := range used {
			yield(id)
		}
	}), key.ID) {
		t.Errorf("used: %v", used)
	}
}
