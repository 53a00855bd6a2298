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

// crashingProcess is one server's connection to the registry and the store. After a
// number of Replace calls it is killed, and its later writes fail.
type crashingProcess struct {
	registry.Registry
	storage.Store
	replacesLeft int // negative means that it is never killed
	writes       int // registry changes so far
	afterList    func()
}

func (m *crashingProcess) List(ctx context.Context, l storage.List) (storage.Page, error) {
	page, err := m.Store.List(ctx, l)
	if m.afterList != nil {
		m.afterList()
	}
	return page, err
}

var errKilled = errors.New("the process was killed")

func (m *crashingProcess) dead() bool { return m.replacesLeft == 0 }

func (m *crashingProcess) Replace(ctx context.Context, swaps []claim.Swap) ([]storage.Found, error) {
	if m.dead() {
		return nil, errKilled
	}
	m.replacesLeft--
	return m.Store.Replace(ctx, swaps)
}

func (m *crashingProcess) Apply(ctx context.Context, c registry.Change) (registry.Applied, error) {
	if m.dead() {
		return registry.Applied{}, errKilled
	}
	m.writes++
	return m.Registry.Apply(ctx, c)
}

func (m *crashingProcess) Unlease(ctx context.Context, name string, fence claim.Fence) error {
	if m.dead() {
		return errKilled
	}
	return m.Registry.Unlease(ctx, name, fence)
}

// retentionFixture has a consumer whose retention was shortened after its records were
// written, and a pending job that applies the new retention to them.
type retentionFixture struct {
	*testing.T
	clock *storagetest.Clock
	rows  *storagetest.RegistryModel
	store *storagetest.Model
	job   registry.ID
}

const retainRecords = 1_600 // the job takes four steps, of one page each

func newRetentionFixture(t *testing.T) *retentionFixture {
	t.Helper()
	w := &retentionFixture{T: t, clock: storagetest.NewClock(storagetest.Start), job: registry.ID{9}}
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
		Consumers: []registry.Write[registry.Consumer]{registry.Put(c)}, Jobs: []registry.Write[registry.Job]{registry.Put(retainJob(w.job, &c, false))},
	})
	w.clock.Advance(retainDelay)
	return w
}

func (w *retentionFixture) change(c registry.Change) {
	w.Helper()
	c.ID, c.Audit = registry.NewID(), []registry.AuditEntry{{Actor: "me", Action: "test"}}
	if _, err := w.rows.Apply(w.Context(), c); err != nil {
		w.Fatal(err)
	}
}

// newAdmin simulates one server process. paused is called between the job's steps.
func (w *retentionFixture) newAdmin(name string, m *crashingProcess, paused func()) *Admin {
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

// runTurn runs the job for one time slice, and reports whether work remains.
func (w *retentionFixture) runTurn(a *Admin) (more bool, err error) {
	return a.runPending(w.Context(), &jobKind{name: retainKind, leaseTTL: retainLeaseTTL, run: a.retain})
}

func (w *retentionFixture) storedJob() (*registry.Job, retainParams) {
	w.Helper()
	page, err := w.rows.Jobs(w.Context(), registry.JobQuery{Scope: registry.Platform(), Limit: 1})
	if err != nil || len(page.Jobs) != 1 {
		w.Fatalf("jobs = %+v, %v, want one", page, err)
	}
	p, err := retainParamsOf(&page.Jobs[0])
	if err != nil {
		w.Fatal(err)
	}
	return &page.Jobs[0], p
}

// updatedRecords counts the records that have the new policy.
func (w *retentionFixture) updatedRecords() (n int) {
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

// The second server waits for the first one's lease, and resumes from the saved progress.
func TestAnotherServerFinishesARetentionJobAfterAKill(t *testing.T) {
	t.Parallel()
	for kill := 1; kill <= 4; kill++ {
		w := newRetentionFixture(t)
		if _, err := w.runTurn(w.newAdmin("first", &crashingProcess{replacesLeft: kill}, nil)); kill < 4 && !errors.Is(err, errKilled) {
			t.Fatalf("killed after %d steps: %v, want errKilled", kill, err)
		}
		before, _ := w.storedJob()
		second := w.newAdmin("second", &crashingProcess{replacesLeft: -1}, nil)
		if more, err := w.runTurn(second); more || err != nil {
			t.Fatalf("turn during the first server's lease = %v, %v, want false and nil", more, err)
		}
		if now, _ := w.storedJob(); now.Version != before.Version {
			t.Fatal("the second server changed the job during the first one's lease")
		}
		w.clock.Advance(30 * time.Second) // the first server's lease expires
		for more := true; more; {
			var err error
			if more, err = w.runTurn(second); err != nil {
				t.Fatal(err)
			}
		}
		job, p := w.storedJob()
		if job.State != registry.JobDone || job.Done != retainRecords || w.updatedRecords() != retainRecords {
			t.Fatalf("killed after %d steps: job = %+v, %+v with %d records updated, want all done", kill, job, p, w.updatedRecords())
		}
		if lost := retainRecords - p.Changed; lost > 3*claim.BatchItemsMax {
			t.Errorf("killed after %d steps: %d changes were not counted, want at most three pages", kill, lost)
		}
	}
}

func TestLongRetentionJobYieldsAndResumes(t *testing.T) {
	t.Parallel()
	w := newRetentionFixture(t)
	a := w.newAdmin("me", &crashingProcess{replacesLeft: -1}, func() { w.clock.Advance(20 * time.Second) })
	more, err := w.runTurn(a)
	if job, p := w.storedJob(); !more || err != nil || job.State != registry.JobRunning || job.Cursor == nil || p.Changed != job.Done || job.Done >= retainRecords {
		t.Fatalf("first turn = %v, %v with job %+v, %+v; want it running with its progress saved", more, err, job, p)
	}
	for more {
		if more, err = w.runTurn(a); err != nil {
			t.Fatal(err)
		}
	}
	if job, p := w.storedJob(); job.State != registry.JobDone || p.Changed != retainRecords || job.Error != "" {
		t.Fatalf("job = %+v, %+v, want done with every record changed", job, p)
	}
}

// Each row changes something before the job starts. Only an edited note lets it run.
func TestRetentionJobChangesNothingIfStaleStoppedOrEarly(t *testing.T) {
	t.Parallel()
	consumer := func(w *retentionFixture, edit func(*registry.Consumer)) {
		all, err := w.rows.Load(w.Context(), 0)
		if err != nil {
			w.Fatal(err)
		}
		edit(&all.Consumers[0])
		w.change(registry.Change{Consumers: []registry.Write[registry.Consumer]{registry.Put(all.Consumers[0])}})
	}
	job := func(w *retentionFixture, edit func(*registry.Job, *retainParams)) {
		j, p := w.storedJob()
		edit(j, &p)
		p.encodeInto(j)
		w.change(registry.Change{Jobs: []registry.Write[registry.Job]{registry.Put(*j)}})
	}
	for name, row := range map[string]struct {
		edit func(*retentionFixture)
		want registry.JobState
	}{
		"retention raised": {func(w *retentionFixture) { consumer(w, func(c *registry.Consumer) { c.Retention *= 2 }) }, registry.JobFailed},
		"window changed":   {func(w *retentionFixture) { consumer(w, func(c *registry.Consumer) { c.Window = 2 * time.Hour }) }, registry.JobFailed},
		"note edited":      {func(w *retentionFixture) { consumer(w, func(c *registry.Consumer) { c.Note = "n" }) }, registry.JobDone},
		"consumer deleted": {func(w *retentionFixture) { consumer(w, func(c *registry.Consumer) { c.Retired = true }) }, registry.JobFailed},
		"paused":           {func(w *retentionFixture) { job(w, func(_ *registry.Job, p *retainParams) { p.Paused = true }) }, registry.JobPending},
		"cancelled": {func(w *retentionFixture) {
			job(w, func(j *registry.Job, _ *retainParams) { j.State = registry.JobCancelled })
		}, registry.JobCancelled},
		"before every server can have loaded the policy": {func(w *retentionFixture) { w.clock.Advance(-time.Second) }, registry.JobPending},
		"tenant deleted": {func(w *retentionFixture) {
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
			w := newRetentionFixture(t)
			row.edit(w)
			if more, err := w.runTurn(w.newAdmin("me", &crashingProcess{replacesLeft: -1}, nil)); more || err != nil {
				t.Fatalf("turn = %v, %v, want false and nil", more, err)
			}
			done, _ := w.storedJob()
			if done.State != row.want || (row.want == registry.JobFailed) != (done.Error != "") && row.want != registry.JobCancelled {
				t.Fatalf("job = %+v, want state %v, with an error if it failed", done, row.want)
			}
			if n := w.updatedRecords(); (n == retainRecords) != (row.want == registry.JobDone) || n != 0 && row.want != registry.JobDone {
				t.Errorf("%d records were updated, want all if the job is done and none otherwise", n)
			}
		})
	}
}

// The retention is raised while the second page is read. Later claims have the longer
// retention, and the too-old check relies on that, so the job must not shorten them.
func TestRetentionJobFailsBeforeWritingIfThePolicyIsRaised(t *testing.T) {
	t.Parallel()
	w := newRetentionFixture(t)
	reads := 0
	m := &crashingProcess{replacesLeft: -1, afterList: func() {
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
	if more, err := w.runTurn(w.newAdmin("me", m, nil)); more || err != nil {
		t.Fatalf("turn = %v, %v, want false and nil", more, err)
	}
	first := int64(claim.BatchItemsMax)
	if job, p := w.storedJob(); job.State != registry.JobFailed || job.Error == "" || p.Changed != first || int64(w.updatedRecords()) != first {
		t.Errorf("job = %+v, %+v with %d records updated, want it failed after the first page", job, p, w.updatedRecords())
	}
}

func TestRunningRetentionJobDoesNotOverwriteAPause(t *testing.T) {
	t.Parallel()
	w := newRetentionFixture(t)
	once := false
	a := w.newAdmin("me", &crashingProcess{replacesLeft: -1}, func() {
		if once {
			return
		}
		once = true
		j, p := w.storedJob()
		p.Paused = true
		p.encodeInto(j)
		w.change(registry.Change{Jobs: []registry.Write[registry.Job]{registry.Put(*j)}})
	})
	for range 3 {
		if more, err := w.runTurn(a); more || err != nil {
			t.Fatalf("turn = %v, %v, want false and nil", more, err)
		}
	}
	if job, p := w.storedJob(); !p.Paused || job.State == registry.JobDone || w.updatedRecords() == retainRecords {
		t.Fatalf("job = %+v, %+v, want it paused and unfinished", job, p)
	}
}

func TestStoppedRetentionJobWritesNoMoreAndKeepsItsCounts(t *testing.T) {
	t.Parallel()
	for _, state := range []registry.JobState{registry.JobCancelled, registry.JobPending} {
		w := newRetentionFixture(t)
		update := func(paused bool) {
			j, p := w.storedJob()
			j.State, p.Paused = state, paused
			p.encodeInto(j)
			w.change(registry.Change{Jobs: []registry.Write[registry.Job]{registry.Put(*j)}})
		}
		paused := state == registry.JobPending
		a := w.newAdmin("me", &crashingProcess{replacesLeft: -1}, sync.OnceFunc(func() { update(paused) }))
		if more, err := w.runTurn(a); more || err != nil {
			t.Fatalf("turn = %v, %v, want false and nil", more, err)
		}
		const page = claim.BatchItemsMax
		if job, p := w.storedJob(); job.State != state || p.Paused != paused || w.updatedRecords() != page || p.Changed != page || job.Done != page {
			t.Fatalf("%d records updated, job = %+v, %+v; want it stopped after one counted page", w.updatedRecords(), job, p)
		}
		if !paused {
			continue
		}
		update(false)
		if _, err := w.runTurn(a); err != nil {
			t.Fatal(err)
		}
		if job, p := w.storedJob(); job.State != registry.JobDone || p.Changed != retainRecords || job.Done != retainRecords {
			t.Errorf("after the resume: job = %+v, %+v, want done with every record counted", job, p)
		}
	}
}

func TestCanceledRetentionJobCountsAPartlyWrittenPage(t *testing.T) {
	t.Parallel()
	w := newRetentionFixture(t)
	job, params := w.storedJob()
	params.Changed = 499
	run := &retentionRun{Admin: w.newAdmin("me", &crashingProcess{replacesLeft: -1}, nil), job: job, params: params}
	cancelled := *job
	cancelled.State = registry.JobCancelled
	w.change(registry.Change{Jobs: []registry.Write[registry.Job]{registry.Put(cancelled)}})
	if err := run.saveAfterConflict(t.Context()); err != nil {
		t.Fatal(err)
	}
	if job, p := w.storedJob(); job.State != registry.JobCancelled || p.Changed != 499 {
		t.Errorf("job = %+v, %+v, want it canceled with 499 changed", job, p)
	}
}
