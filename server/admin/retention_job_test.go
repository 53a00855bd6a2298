package admin

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/warifu/warifu/server/pagetoken"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
)

// mortal is a registry and a store that one process reaches until it is killed: then
// nothing that it does takes effect any more.
type mortal struct {
	registry.Registry
	storage.Store
	replaces int    // until it is killed; below 0: it lives
	writes   int    // changes of rows it has made
	listed   func() // after records were read
}

func (m *mortal) List(ctx context.Context, l storage.List) (storage.Page, error) {
	page, err := m.Store.List(ctx, l)
	if m.listed != nil {
		m.listed()
	}
	return page, err
}

var errKilled = errors.New("the process was killed")

func (m *mortal) dead() bool { return m.replaces == 0 }

func (m *mortal) Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error) {
	if m.dead() {
		return nil, errKilled
	}
	m.replaces--
	return m.Store.Replace(ctx, swaps)
}

func (m *mortal) Apply(ctx context.Context, c registry.Change) (registry.Applied, error) {
	if m.dead() {
		return registry.Applied{}, errKilled
	}
	m.writes++
	return m.Registry.Apply(ctx, c)
}

func (m *mortal) Unlease(ctx context.Context, name string, fence claim.Fence) error {
	if m.dead() {
		return errKilled
	}
	return m.Registry.Unlease(ctx, name, fence)
}

// retainWorld is a consumer with records, whose policy has changed since, and a job.
type retainWorld struct {
	*testing.T
	clock *storagetest.Clock
	rows  *storagetest.RegistryModel
	store *storagetest.Model
	job   registry.ID
}

const retainRecords = 1_600 // four steps

func newRetainWorld(t *testing.T) *retainWorld {
	t.Helper()
	w := &retainWorld{T: t, clock: storagetest.NewClock(storagetest.Start), job: registry.ID{9}}
	w.rows, w.store = storagetest.NewRegistryModel(w.clock.Now), storagetest.NewModel(w.clock.Now, time.Hour)
	for from := 0; from < retainRecords; from += claim.BatchItemsMax {
		var reqs []claim.Request
		for i := from; i < min(from+claim.BatchItemsMax, retainRecords); i++ {
			reqs = append(reqs, claim.Request{
				Key: claim.Key{Tenant: 4, Consumer: "orders", EventID: fmt.Sprintf("%05d", i)}, Attempt: claim.AttemptID{1}, InsertBefore: claim.Never,
				Lease: time.Minute, Policy: claim.Policy{Window: 24 * time.Hour, Retention: 48 * time.Hour, HoldMax: time.Hour},
			})
		}
		if _, err := w.store.InsertOrGet(t.Context(), reqs); err != nil {
			t.Fatal(err)
		}
	}
	c := registry.Consumer{Tenant: 4, Name: "orders", Window: time.Hour, Retention: 5 * time.Hour}
	w.change(registry.Change{
		Tenants:   []registry.Write[registry.Tenant]{registry.Put(registry.Tenant{ID: 4, Name: "acme", State: registry.TenantActive})},
		Consumers: []registry.Write[registry.Consumer]{registry.Put(c)}, Jobs: []registry.Write[registry.Job]{registry.Put(retainJob(w.job, &c))},
	})
	w.clock.Advance(retainDelay)
	return w
}

func (w *retainWorld) change(c registry.Change) {
	w.Helper()
	c.ID, c.Audit = registry.NewID(), []registry.AuditEntry{{Actor: "me", Action: "test"}}
	if _, err := w.rows.Apply(w.Context(), c); err != nil {
		w.Fatal(err)
	}
}

// server is one process; paused is called between its steps.
func (w *retainWorld) server(name string, m *mortal, paused func()) *Admin {
	w.Helper()
	m.Registry, m.Store = w.rows, w.store
	a, err := New(Config{
		Registry: m, Records: m, Refresh: func(context.Context) error { return nil }, Tokens: pagetoken.New(make([]byte, 32)), Owner: name, Clock: w.clock.Now,
		Pause: func(ctx context.Context, d time.Duration) error {
			w.clock.Advance(d + 3*time.Second) // so that progress is saved every other step
			if paused != nil {
				paused()
			}
			return ctx.Err()
		},
	})
	if err != nil {
		w.Fatal(err)
	}
	return a
}

func (w *retainWorld) turn(a *Admin) (more bool, err error) {
	return a.runPending(w.Context(), &jobKind{name: retainKind, leaseTTL: retainLeaseTTL, run: a.retain})
}

func (w *retainWorld) stored() (*registry.Job, retainParams) {
	w.Helper()
	page, err := w.rows.Jobs(w.Context(), registry.JobQuery{Scope: registry.Platform(), Limit: 1})
	if err != nil || len(page.Jobs) != 1 {
		w.Fatalf("%+v, %v", page, err)
	}
	p, err := retainParamsOf(&page.Jobs[0])
	if err != nil {
		w.Fatal(err)
	}
	return &page.Jobs[0], p
}

// follow counts the records that follow the policy.
func (w *retainWorld) follow() (n int) {
	w.Helper()
	l := storage.List{Tenant: 4, Consumer: "orders", Limit: storage.ListLimitMax}
	for {
		page, err := w.store.List(w.Context(), l)
		if err != nil {
			w.Fatal(err)
		}
		for i := range page.Records {
			if p := page.Records[i].Policy; p.Window == time.Hour && p.Retention == 5*time.Hour {
				n++
			}
		}
		if l.Cursor = page.Cursor; l.Cursor == nil {
			break
		}
	}
	return n
}

// TestRetainSurvivesAKill: wherever a server is killed, another one goes on from what
// was saved last, and everything follows in the end.
func TestRetainSurvivesAKill(t *testing.T) {
	t.Parallel()
	for kill := 1; kill <= 4; kill++ {
		w := newRetainWorld(t)
		if _, err := w.turn(w.server("first", &mortal{replaces: kill}, nil)); kill < 4 && !errors.Is(err, errKilled) {
			t.Fatalf("killed after %d steps: %v", kill, err)
		}
		before, _ := w.stored()
		second := w.server("second", &mortal{replaces: -1}, nil)
		if more, err := w.turn(second); more || err != nil {
			t.Fatalf("while the lease of the first lives: %v, %v", more, err)
		}
		if now, _ := w.stored(); now.Version != before.Version {
			t.Fatal("two work at one job")
		}
		w.clock.Advance(30 * time.Second)
		for more := true; more; {
			var err error
			if more, err = w.turn(second); err != nil {
				t.Fatal(err)
			}
		}
		job, p := w.stored()
		if job.State != registry.JobDone || job.Done != retainRecords || w.follow() != retainRecords {
			t.Fatalf("killed after %d steps: %+v, %+v; %d follow", kill, job, p, w.follow())
		}
		if lost := retainRecords - p.Changed; lost > 3*claim.BatchItemsMax {
			t.Errorf("killed after %d steps: %d changes were not counted, more than what is saved at once", kill, lost)
		}
	}
}

// TestRetainTurns: a job that takes long lets others have their turn, and goes on.
func TestRetainTurns(t *testing.T) {
	t.Parallel()
	w := newRetainWorld(t)
	a := w.server("me", &mortal{replaces: -1}, func() { w.clock.Advance(20 * time.Second) })
	more, err := w.turn(a)
	if job, p := w.stored(); !more || err != nil || job.State != registry.JobRunning || job.Cursor == nil || p.Changed != job.Done || job.Done >= retainRecords {
		t.Fatalf("%v, %v: %+v, %+v", more, err, job, p)
	}
	for more {
		if more, err = w.turn(a); err != nil {
			t.Fatal(err)
		}
	}
	if job, p := w.stored(); job.State != registry.JobDone || p.Changed != retainRecords || job.Error != "" {
		t.Fatalf("%+v, %+v", job, p)
	}
}

// TestRetainEndsEarly: a job does nothing to records whose policy is another one by
// now, and nothing before servers know of the policy.
func TestRetainEndsEarly(t *testing.T) {
	t.Parallel()
	consumer := func(w *retainWorld, edit func(*registry.Consumer)) {
		all, err := w.rows.Load(w.Context(), 0)
		if err != nil {
			w.Fatal(err)
		}
		edit(&all.Consumers[0])
		w.change(registry.Change{Consumers: []registry.Write[registry.Consumer]{registry.Put(all.Consumers[0])}})
	}
	job := func(w *retainWorld, edit func(*registry.Job, *retainParams)) {
		j, p := w.stored()
		edit(j, &p)
		p.encodeInto(j)
		w.change(registry.Change{Jobs: []registry.Write[registry.Job]{registry.Put(*j)}})
	}
	for name, row := range map[string]struct {
		edit func(*retainWorld)
		want registry.JobState
	}{
		"raised":       {func(w *retainWorld) { consumer(w, func(c *registry.Consumer) { c.Retention *= 2 }) }, registry.JobFailed},
		"other window": {func(w *retainWorld) { consumer(w, func(c *registry.Consumer) { c.Window = 2 * time.Hour }) }, registry.JobFailed},
		"a note":       {func(w *retainWorld) { consumer(w, func(c *registry.Consumer) { c.Note = "n" }) }, registry.JobDone},
		"taken back":   {func(w *retainWorld) { consumer(w, func(c *registry.Consumer) { c.Retired = true }) }, registry.JobFailed},
		"paused":       {func(w *retainWorld) { job(w, func(_ *registry.Job, p *retainParams) { p.Paused = true }) }, registry.JobPending},
		"cancelled": {func(w *retainWorld) {
			job(w, func(j *registry.Job, _ *retainParams) { j.State = registry.JobCancelled })
		}, registry.JobCancelled},
		"early": {func(w *retainWorld) { w.clock.Advance(-time.Second) }, registry.JobPending},
		"tenant deleted": {func(w *retainWorld) {
			all, err := w.rows.Load(w.Context(), 0)
			if err != nil {
				w.Fatal(err)
			}
			all.Tenants[0].State = registry.TenantDeleting
			w.change(registry.Change{Tenants: []registry.Write[registry.Tenant]{registry.Put(all.Tenants[0])}})
		}, registry.JobCancelled},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newRetainWorld(t)
			row.edit(w)
			if more, err := w.turn(w.server("me", &mortal{replaces: -1}, nil)); more || err != nil {
				t.Fatalf("%v, %v", more, err)
			}
			done, _ := w.stored()
			if done.State != row.want || (row.want == registry.JobFailed) != (done.Error != "") && row.want != registry.JobCancelled {
				t.Fatalf("%+v", done)
			}
			if n := w.follow(); (n == retainRecords) != (row.want == registry.JobDone) || n != 0 && row.want != registry.JobDone {
				t.Errorf("%d records follow", n)
			}
		})
	}
}

// TestRetainIsRaisedAtWork: a policy that is raised while records are read ends the job
// before it writes any of them. What is claimed from then on has the longer retention,
// and the horizon relies on it.
func TestRetainIsRaisedAtWork(t *testing.T) {
	t.Parallel()
	w := newRetainWorld(t)
	reads := 0
	m := &mortal{replaces: -1, listed: func() {
		if reads++; reads != 2 {
			return
		}
		all, err := w.rows.Load(w.Context(), 0)
		if err != nil {
			w.Fatal(err)
		}
		all.Consumers[0].Retention *= 2
		w.change(registry.Change{Consumers: []registry.Write[registry.Consumer]{registry.Put(all.Consumers[0])}})
	}}
	if more, err := w.turn(w.server("me", m, nil)); more || err != nil {
		t.Fatalf("%v, %v", more, err)
	}
	first := int64(claim.BatchItemsMax)
	if job, p := w.stored(); job.State != registry.JobFailed || job.Error == "" || p.Changed != first || int64(w.follow()) != first {
		t.Errorf("%+v, %+v; %d follow", job, p, w.follow())
	}
}

// TestRetainIsPausedAtWork: what somebody changes about a job that is at work holds
// with its next save, and is not overwritten.
func TestRetainIsPausedAtWork(t *testing.T) {
	t.Parallel()
	w := newRetainWorld(t)
	once := false
	a := w.server("me", &mortal{replaces: -1}, func() {
		if once {
			return
		}
		once = true
		j, p := w.stored()
		p.Paused = true
		p.encodeInto(j)
		w.change(registry.Change{Jobs: []registry.Write[registry.Job]{registry.Put(*j)}})
	})
	for range 3 {
		if more, err := w.turn(a); more || err != nil {
			t.Fatalf("%v, %v", more, err)
		}
	}
	if job, p := w.stored(); !p.Paused || job.State == registry.JobDone || w.follow() == retainRecords {
		t.Fatalf("%+v, %+v", job, p)
	}
}

func TestRetainStopsBeforeItsNextWriteAndKeepsItsCounts(t *testing.T) {
	t.Parallel()
	for _, state := range []registry.JobState{registry.JobCancelled, registry.JobPending} {
		w := newRetainWorld(t)
		update := func(paused bool) {
			j, p := w.stored()
			j.State, p.Paused = state, paused
			p.encodeInto(j)
			w.change(registry.Change{Jobs: []registry.Write[registry.Job]{registry.Put(*j)}})
		}
		paused := state == registry.JobPending
		a := w.server("me", &mortal{replaces: -1}, sync.OnceFunc(func() { update(paused) }))
		if more, err := w.turn(a); more || err != nil {
			t.Fatalf("%v, %v", more, err)
		}
		const page = claim.BatchItemsMax
		if job, p := w.stored(); job.State != state || p.Paused != paused || w.follow() != page || p.Changed != page || job.Done != page {
			t.Fatalf("%d records changed; the job is %+v, %+v", w.follow(), job, p)
		}
		if !paused {
			continue
		}
		update(false)
		if _, err := w.turn(a); err != nil {
			t.Fatal(err)
		}
		if job, p := w.stored(); job.State != registry.JobDone || p.Changed != retainRecords || job.Done != retainRecords {
			t.Errorf("after the resume: %+v, %+v", job, p)
		}
	}
}

func TestRetainCountsAPartlyWrittenPageAfterACancel(t *testing.T) {
	t.Parallel()
	w := newRetainWorld(t)
	job, params := w.stored()
	params.Changed = 499
	run := &retentionRun{Admin: w.server("me", &mortal{replaces: -1}, nil), job: job, params: params}
	cancelled := *job
	cancelled.State = registry.JobCancelled
	w.change(registry.Change{Jobs: []registry.Write[registry.Job]{registry.Put(cancelled)}})
	if err := run.saveAfterConflict(t.Context()); err != nil {
		t.Fatal(err)
	}
	if job, p := w.stored(); job.State != registry.JobCancelled || p.Changed != 499 {
		t.Errorf("%+v, %+v", job, p)
	}
}
