package redelivery

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"

	"github.com/warifu/warifu/retention/advise"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// of is a consumer with a window of 4 h and a retention of 8 h.
func of(tenant claim.TenantID, consumer string) *Of {
	return &Of{Tenant: tenant, Consumer: consumer, Policy: &claim.Policy{Window: 4 * time.Hour, Retention: 8 * time.Hour}}
}

// world is an installation in virtual time: it is made inside a bubble.
type world struct {
	*storagetest.RegistryModel
	t  *testing.T
	mu struct {
		sync.Mutex
		gone  map[claim.TenantID]bool
		apply func(registry.Change) (before, after error)
	}
}

func newWorld(t *testing.T) *world {
	t.Helper()
	w := &world{t: t, RegistryModel: storagetest.NewRegistryModel(time.Now)}
	w.mu.gone = map[claim.TenantID]bool{}
	c := registry.Change{ID: registry.NewID(), Audit: []registry.AuditEntry{{Actor: "test", Action: "begin"}}}
	for id := claim.TenantID(1); id <= 2; id++ {
		c.Tenants = append(c.Tenants, registry.Put(registry.Tenant{ID: id, Name: fmt.Sprint("t", id), State: registry.TenantActive}))
	}
	if _, err := w.RegistryModel.Apply(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	return w
}

func (w *world) set(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) lives(id claim.TenantID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.mu.gone[id]
}

func (w *world) Apply(ctx context.Context, c registry.Change) (registry.Applied, error) {
	w.mu.Lock()
	hook := w.mu.apply
	w.mu.Unlock()
	var before, after error
	if hook != nil {
		before, after = hook(c)
	}
	if before != nil {
		return registry.Applied{}, before
	}
	made, err := w.RegistryModel.Apply(ctx, c)
	if after != nil {
		return registry.Applied{}, after
	}
	return made, err
}

// server starts a process of the installation; stop ends it in order.
func (w *world) server() (m *Meter, stop func()) {
	w.t.Helper()
	m, err := New(Config{Clock: time.Now, Registry: w, Lives: w.lives, Rand: func() float64 { return 0 }})
	if err != nil {
		w.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(w.t.Context())
	ended := make(chan error, 1)
	go func() { ended <- m.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			w.t.Error(err)
		}
	})
	w.t.Cleanup(stop)
	return m, stop
}

// round waits until every server has added what it has.
func round() {
	time.Sleep(IntervalDefault + time.Minute)
	synctest.Wait()
}

func (w *world) findings() []registry.Finding {
	w.t.Helper()
	page, err := w.Findings(w.t.Context(), registry.FindingQuery{Scope: registry.Platform(), Limit: registry.PageMax})
	if err != nil {
		w.t.Fatal(err)
	}
	return page.Findings
}

func (w *world) observed(m *Meter, o *Of) Observed {
	w.t.Helper()
	got, err := m.Observed(w.t.Context(), o.Tenant, o.Consumer)
	if err != nil {
		w.t.Fatal(err)
	}
	return got
}

func TestNewRefuses(t *testing.T) {
	t.Parallel()
	_, err := New(Config{Registry: &world{}, Interval: -1})
	for _, text := range []string{"Clock", "Lives", "Rand", "Interval"} {
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("%v does not name %s", err, text)
		}
	}
}

// TestAlone: a process without a registry answers from what it has counted.
func TestAlone(t *testing.T) {
	t.Parallel()
	m, err := New(Config{Clock: func() time.Time { return storagetest.Start }})
	if err != nil {
		t.Fatal(err)
	}
	o := of(1, "orders")
	m.Duplicate(o, 3*time.Second)
	m.Duplicate(o, 4*time.Hour) // the window itself is in it
	m.Duplicate(o, 4*time.Hour+1)
	m.TooOld(o, time.Minute)
	m.TooOld(o, -time.Minute)
	m.Duplicate(of(1, ""), time.Second)
	m.Duplicate(of(2, "orders"), time.Second)
	got, err := m.Observed(t.Context(), 1, "orders")
	if err != nil {
		t.Fatal(err)
	}
	want := Observed{Window: 4 * time.Hour, Retention: 8 * time.Hour, Since: claim.FromTime(storagetest.Start), Late: 1, Gaps: 1}
	for _, age := range []time.Duration{3 * time.Second, 4 * time.Hour, 4*time.Hour + 1} {
		want.Ages.Note(age)
	}
	want.TooOld.Note(time.Minute)
	if got != want {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
	if s := m.Stats(); s != (Stats{Consumers: 3, Late: 1, TooOld: 2}) {
		t.Errorf("%+v", s)
	}
	if none, err := m.Observed(t.Context(), 1, "unheard"); err != nil || none != (Observed{}) {
		t.Errorf("%+v %v", none, err)
	}
}

// TestAnotherPolicyBeginsAnew: what is too late for one window may be in time for
// another.
func TestAnotherPolicyBeginsAnew(t *testing.T) {
	t.Parallel()
	m, _ := New(Config{Clock: func() time.Time { return storagetest.Start }})
	o := of(1, "orders")
	m.Duplicate(o, 5*time.Hour)
	for _, p := range []claim.Policy{{Window: 6 * time.Hour, Retention: 8 * time.Hour}, {Window: 6 * time.Hour, Retention: 13 * time.Hour}} {
		o.Policy = &p
		m.Duplicate(o, 5*time.Hour)
		got, err := m.Observed(t.Context(), 1, "orders")
		if err != nil || got.Window != p.Window || got.Retention != p.Retention || got.Late != 0 || got.Ages.Total() != 1 {
			t.Errorf("%+v %v", got, err)
		}
	}
}

// TestSharedPolicy: tenants that share the default policy are measured apart, and so
// are consumers.
func TestSharedPolicy(t *testing.T) {
	t.Parallel()
	m, _ := New(Config{Clock: func() time.Time { return storagetest.Start }})
	shared := of(0, "").Policy
	for range 3 {
		for tenant := claim.TenantID(1); tenant <= 3; tenant++ {
			m.Duplicate(&Of{Tenant: tenant, Policy: shared}, time.Duration(tenant)*time.Hour)
		}
	}
	for tenant := claim.TenantID(1); tenant <= 3; tenant++ {
		if got, err := m.Observed(t.Context(), tenant, ""); err != nil || got.Ages.Total() != 3 || got.Ages.Max != time.Duration(tenant)*time.Hour {
			t.Errorf("tenant %d has %+v, %v", tenant, got, err)
		}
	}
}

// TestSeriesAreBounded: consumers beyond the bound are counted and not measured.
func TestSeriesAreBounded(t *testing.T) {
	t.Parallel()
	m, _ := New(Config{Clock: func() time.Time { return storagetest.Start }})
	full := table{} // to grow to it one by one takes a second
	for i := range SeriesMax - 1 {
		full[claim.TenantID(i+1)] = map[string]*series{"c": {}}
	}
	m.table.Store(&full)
	for i := SeriesMax - 1; i < SeriesMax+3; i++ {
		m.Duplicate(of(claim.TenantID(i+1), "c"), 9*time.Hour)
	}
	m.TooOld(of(claim.TenantID(SeriesMax+1), "c"), 0)
	if s := m.Stats(); s.Consumers != SeriesMax || s.Unmeasured != 4 || s.Late != 1 || s.TooOld != 1 {
		t.Errorf("%+v", s)
	}
}

// TestShared: what servers count is added up, once, and outlives them.
func TestShared(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		a, stopA := w.server()
		b, stopB := w.server()
		o := of(1, "orders")
		began := claim.FromTime(time.Now())
		var want advise.Ages
		for i := range 3 {
			for n, m := range []*Meter{a, b} {
				age := time.Duration(i*10+n+1) * time.Minute
				m.Duplicate(o, age)
				want.Note(age)
			}
			round()
		}
		if got := w.observed(a, o); got.Ages != want || got.Since != began || !got.Shared {
			t.Fatalf("%+v, want %+v", got, want)
		}
		// What was not added yet is seen by its server alone, and added at its end.
		a.Duplicate(o, time.Hour)
		if got := w.observed(b, o); got.Ages != want {
			t.Errorf("%+v", got.Ages)
		}
		want.Note(time.Hour)
		if got := w.observed(a, o); got.Ages != want {
			t.Errorf("%+v, want %+v", got.Ages, want)
		}
		stopA()
		stopB()
		c, _ := w.server()
		round()
		if got := w.observed(c, o); got.Ages != want || got.Since != began {
			t.Errorf("%+v, want %+v", got, want)
		}
		if got := w.observed(c, of(2, "orders")); got != (Observed{Shared: true}) {
			t.Errorf("another tenant has %+v", got)
		}
		if s := a.Stats(); s.Additions != 4 || s.Failures != 0 {
			t.Errorf("%+v", s)
		}
	})
}

// TestConflict: who meets another server's writing reads again, and adds to that.
func TestConflict(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		a, _ := w.server()
		b, _ := New(Config{Clock: time.Now, Registry: w, Lives: w.lives, Rand: func() float64 { return 0 }})
		o := of(1, "orders")
		a.Duplicate(o, time.Minute)
		b.Duplicate(o, time.Minute)
		w.set(func() {
			w.mu.apply = func(registry.Change) (error, error) {
				w.set(func() { w.mu.apply = nil })
				b.flush(t.Context())
				return nil, nil
			}
		})
		round()
		if got := w.observed(a, o); got.Ages.Total() != 2 {
			t.Errorf("%d redeliveries, want 2", got.Ages.Total())
		}
	})
}

// TestLostAnswers: an addition that may have been made is not made twice; one
// that was not is made later.
func TestLostAnswers(t *testing.T) {
	t.Parallel()
	lost := func(registry.Change) (error, error) { return nil, storage.ErrUnknown }
	away := func(registry.Change) (error, error) { return storage.ErrUnavailable, nil }
	once := func(hook func(registry.Change) (error, error)) func(registry.Change) (error, error) {
		calls := 0
		return func(c registry.Change) (error, error) {
			if calls++; calls == 1 {
				return hook(c)
			}
			return nil, nil
		}
	}
	for _, c := range []struct {
		name     string
		hook     func(registry.Change) (error, error)
		then     uint64
		failures int64
	}{
		{"OneLost", once(lost), 1, 0}, {"AllLost", lost, 1, 1}, {"OneAway", once(away), 1, 0}, {"AllAway", away, 0, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t)
				m, _ := w.server()
				w.set(func() { w.mu.apply = c.hook })
				m.Duplicate(of(1, "orders"), time.Minute)
				round()
				rows, err := m.readShards(t.Context(), 1)
				if err != nil {
					t.Fatal(err)
				}
				row := rows[jobID(1, shardOf("orders"))]
				if n := totalOf(row.shard); n != c.then || m.Stats().Failures != c.failures {
					t.Errorf("%d are stored, and %+v", n, m.Stats())
				}
				w.set(func() { w.mu.apply = nil })
				round()
				if got := w.observed(m, of(1, "orders")); got.Ages.Total() != 1 {
					t.Errorf("then %d, want 1", got.Ages.Total())
				}
			})
		})
	}
}

func totalOf(s shard) (n uint64) {
	for i := range s.Consumers {
		c := s.Consumers[i].counts()
		n += c.Ages.Total()
	}
	return n
}

// TestOldPolicyIsNotAdded: a server that has not heard of a new policy does not
// put what it counted in its place.
func TestOldPolicyIsNotAdded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		behind, _ := w.server()
		o := of(1, "orders")
		behind.Duplicate(o, 5*time.Hour)
		round()
		ahead, _ := w.server()
		now := *o
		now.Policy = &claim.Policy{Window: 6 * time.Hour, Retention: 12 * time.Hour}
		ahead.Duplicate(&now, 5*time.Hour)
		round()
		behind.Duplicate(o, 5*time.Hour)
		round()
		if got := w.observed(ahead, o); got.Window != now.Policy.Window || got.Late != 0 || got.Ages.Total() != 1 {
			t.Errorf("%+v", got)
		}
	})
}

// TestGoneTenants: nothing is stored of a tenant that is being deleted.
func TestGoneTenants(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		m, _ := w.server()
		m.Duplicate(of(1, "orders"), time.Minute)
		m.Duplicate(of(2, "orders"), time.Minute)
		w.set(func() { w.mu.gone[2] = true })
		round()
		for tenant, want := range map[claim.TenantID]int{1: 1, 2: 0} {
			if rows, err := m.readShards(t.Context(), tenant); err != nil || len(rows) != want {
				t.Errorf("tenant %d has %d rows, %v", tenant, len(rows), err)
			}
		}
		if n := m.Stats().Consumers; n != 1 {
			t.Errorf("%d are measured", n)
		}
	})
}

// TestFinding: one for each consumer, that says what is; resolved, it stays so
// until a policy is outgrown again.
func TestFinding(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		m, _ := w.server()
		o := of(1, "orders")
		step := func(what string, do func(), state registry.FindingState, late, tooOld uint64) *registry.Finding {
			t.Helper()
			do()
			round()
			all := w.findings()
			if len(all) != 1 {
				t.Fatalf("%s: %d findings", what, len(all))
			}
			f := &all[0]
			var d findingDetails
			if err := json.Unmarshal(f.Details, &d); err != nil {
				t.Fatal(err)
			}
			if f.Kind != FindingKind || f.Tenant != 1 || f.Consumer != "orders" || f.State != state || d.Late != late || d.TooOld != tooOld {
				t.Errorf("%s: %+v %s", what, f, f.Details)
			}
			return f
		}
		resolve := func() {
			f := w.findings()[0]
			f.State, f.Assignee = registry.FindingResolved, "ann"
			if _, err := w.RegistryModel.Apply(t.Context(), registry.Change{ID: registry.NewID(), Findings: []registry.Write[registry.Finding]{registry.Put(f)}}); err != nil {
				t.Fatal(err)
			}
		}
		m.Duplicate(o, 4*time.Hour)
		m.TooOld(o, -1)
		if round(); len(w.findings()) != 0 {
			t.Fatalf("in time, and there is %+v", w.findings())
		}
		step("one late", func() { m.Duplicate(o, 5*time.Hour) }, registry.FindingOpen, 1, 0)
		f := step("one too old", func() { m.TooOld(o, time.Minute) }, registry.FindingOpen, 1, 1)
		version := f.Version
		if f = step("nothing new", func() { m.Duplicate(o, time.Minute) }, registry.FindingOpen, 1, 1); f.Version != version {
			t.Errorf("version %d became %d", version, f.Version)
		}
		step("resolved", func() { resolve(); m.Duplicate(o, 6*time.Hour) }, registry.FindingResolved, 1, 1)
		o.Policy = &claim.Policy{Window: 5 * time.Hour, Retention: 10 * time.Hour}
		if f = step("outgrown again", func() { m.Duplicate(o, 6*time.Hour) }, registry.FindingOpen, 1, 0); f.Assignee != "" {
			t.Errorf("still %s's", f.Assignee)
		}
		if s := m.Stats(); s.Findings != 3 || s.Failures != 0 {
			t.Errorf("%+v", s)
		}
	})
}

// TestFindingOfConfiguredTenant: a tenant that is not in the registry has no
// findings, and its counts are stored all the same.
func TestFindingOfConfiguredTenant(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		m, _ := w.server()
		m.Duplicate(of(9, "orders"), 5*time.Hour)
		round()
		if got := w.observed(m, of(9, "orders")); got.Late != 1 || len(w.findings()) != 0 || m.Stats().Failures != 0 {
			t.Errorf("%+v %+v %+v", got, w.findings(), m.Stats())
		}
	})
}

// TestRunOnce: a second Run is refused.
func TestRunOnce(t *testing.T) {
	t.Parallel()
	m, _ := New(Config{Clock: time.Now})
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := errors.Join(m.Run(ended)); err != nil {
		t.Fatal(err)
	}
	if m.Run(ended) == nil {
		t.Error("it ran twice")
	}
}
