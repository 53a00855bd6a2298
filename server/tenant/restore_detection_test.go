package tenant

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest/testseed"
)

// follower keeps rows as others do that are told of changes, or load on by
// themselves: of two it keeps the newer, and only a revision that goes back makes
// it begin anew.
type follower struct {
	at   registry.Revision
	keys map[string]registry.Key
}

func (f *follower) take(c *registry.Changes) {
	if f.keys == nil || c.Full && c.Revision < f.at {
		f.keys = map[string]registry.Key{}
	}
	f.at = c.Revision
	for _, k := range c.Keys {
		if k.Revision >= f.keys[k.ID].Revision {
			f.keys[k.ID] = k
		}
	}
}

func (f *follower) has(id string) bool {
	k, ok := f.keys[id]
	return ok && !k.Deleted && k.Revoked == 0
}

// history is a registry whose keys change at random, beside jobs that nobody
// audits, and that is restored from backups now and then.
type history struct {
	*world
	rng     *rand.Rand
	told    *follower
	reads   follower // on its own, by Load
	reader  registry.Registry
	keys    []registry.Key
	texts   map[string]string
	backups []func()
	jobs    int
	calm    bool // nothing is broken
}

const historyKeys = 6

// step makes one change.
func (h *history) step() {
	h.Helper()
	rows, err := h.registry.RegistryModel.Load(h.Context(), 0)
	if err != nil {
		h.Fatal(err)
	}
	stored := map[string]registry.Key{}
	for _, k := range rows.Keys {
		stored[k.ID] = k
	}
	k, text := h.keys[len(h.keys)-1-h.rng.IntN(historyKeys)], "put"
	if old, ok := stored[k.ID]; ok {
		k, text = old, []string{"revoke", "delete"}[h.rng.IntN(2)]
	} else { // a new ID, because a revoked one stays revoked
		secret, created := NewKey("test")
		k.ID, k.Secret = created.ID, created.SecretSHA256
		h.keys, h.texts[k.ID] = append(h.keys, k), secret
	}
	c := registry.Change{Keys: []registry.Write[registry.Key]{registry.Put(k)}}
	switch {
	case h.rng.IntN(3) == 0:
		h.job(1)
		return
	case text == "delete":
		c.Keys = []registry.Write[registry.Key]{registry.Delete(k)}
	case text == "revoke":
		c.Keys[0].Row.Revoked = 1
	}
	h.apply(c)
}

// act does what may happen, and lets some time pass.
func (h *history) act() {
	h.Helper()
	switch n := h.rng.IntN(10); {
	case n < 6:
		h.step()
	case n == 6:
		h.backups = append(h.backups, h.registry.Backup())
	case n == 7 && len(h.backups) > 0:
		h.backups[h.rng.IntN(len(h.backups))]()
	case n == 8:
		var broken error
		if h.rng.IntN(2) == 0 {
			broken = storage.ErrUnavailable
		}
		h.registry.set(func() { h.registry.mu.broken = broken })
	case n == 9:
		var broken error
		if h.rng.IntN(2) == 0 {
			broken = storage.ErrUnavailable
		}
		h.registry.set(func() { h.registry.mu.auditBroken = broken })
	}
	h.wait([]time.Duration{0, time.Microsecond, time.Second / 3, 1100 * time.Millisecond, 5 * time.Second}[h.rng.IntN(5)])
	if h.rng.IntN(4) == 0 {
		h.read()
	}
}

// read has the reader load on by itself.
func (h *history) read() {
	c, err := h.reader.Load(h.Context(), h.reads.at)
	if err != nil && h.calm {
		h.Fatal(err)
	}
	if err == nil {
		if c.Full {
			h.reads = follower{}
		}
		h.reads.take(&c)
	}
}

// settled demands that everybody knows what the registry has.
func (h *history) settled(why string) {
	h.Helper()
	h.registry.set(func() { h.registry.mu.broken, h.registry.mu.auditBroken = nil, nil })
	h.wait(writeBackDelay + 5*time.Second)
	h.calm = true
	h.read()
	h.calm = false
	rows, err := h.registry.RegistryModel.Load(h.Context(), 0)
	if err != nil {
		h.Fatal(err)
	}
	fresh := newRows(h, nil)
	fresh.Merge(&rows)
	truth := NewDirectory(fresh.Table())
	for _, k := range h.keys {
		_, want := truth.Authenticate(h.texts[k.ID], time.Now())
		if got := h.in(h.texts[k.ID]); got != want || h.told.has(k.ID) != want || h.reads.has(k.ID) != want {
			h.Fatalf("%s: key %s is let in: %v; whoever is told says %v, whoever reads %v; the registry says %v", why, k.ID, got, h.told.has(k.ID), h.reads.has(k.ID), want)
		}
	}
}

func inHistory(t *testing.T, seed uint64, f func(*history)) {
	t.Helper()
	told := &follower{}
	inWorld(t, func(_ *world, cfg *SyncConfig) { cfg.OnChange = told.take }, func(w *world) {
		h := &history{world: w, rng: rand.New(rand.NewPCG(seed, 1)), told: told, texts: map[string]string{}, reader: NewReader(w.registry, time.Now)}
		for range historyKeys {
			text, k := stored(0, "read")
			h.keys, h.texts[k.ID] = append(h.keys, k), text
		}
		f(h)
	})
}

// TestRestoresAreFollowed: whatever was restored when, and however much was
// changed since, nobody has to be restarted.
func TestRestoresAreFollowed(t *testing.T) {
	t.Parallel()
	seed, histories := testseed.New(t), uint64(20)
	if os.Getenv("WARIFU_SOAK") != "" {
		histories = 3000
	}
	for n := range histories {
		for _, frozen := range []bool{false, true} {
			inHistory(t, seed+n, func(h *history) {
				if frozen {
					h.freezeStoreTime()
				}
				for range 3 {
					for range 15 {
						h.act()
					}
					h.settled(fmt.Sprintf("seed %d, frozen store time %v", seed+n, frozen))
				}
			})
			if t.Failed() {
				return
			}
		}
	}
}

func TestRestoreIsDetectedWhenRevisionAndCommitTimeAreReused(t *testing.T) {
	t.Parallel()
	create := func(i int) func(*history) { return func(h *history) { h.write(registry.Put(h.keys[i])) } }
	job := func(h *history) { h.job(1) }
	remove := func(h *history) {
		k := h.keys[0]
		k.Version = 1
		h.write(registry.Delete(k))
	}
	for name, c := range map[string]struct{ lost, since []func(*history) }{
		"a key replaces a key":      {lost: []func(*history){create(1)}, since: []func(*history){create(2)}},
		"a job replaces a key":      {lost: []func(*history){create(1)}, since: []func(*history){job}},
		"a key replaces a job":      {lost: []func(*history){job}, since: []func(*history){create(1)}},
		"a job replaces a deletion": {lost: []func(*history){remove}, since: []func(*history){job}},
		"a deletion replaces a job": {lost: []func(*history){job}, since: []func(*history){remove}},
		"both histories end in jobs": {
			lost: []func(*history){create(1), job}, since: []func(*history){create(2), job},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inHistory(t, 1, func(h *history) {
				h.freezeStoreTime()
				create(0)(h)
				restore := h.registry.Backup()
				for _, change := range c.lost {
					change(h)
				}
				h.settled("before the restore")
				// No Load may see the lower revision, which would reveal the restore.
				h.registry.set(func() { h.registry.mu.broken = storage.ErrUnavailable })
				restore()
				for _, change := range c.since {
					change(h)
				}
				h.settled("after the restore")
				if n := h.sync.Stats().Restores; n != 1 {
					t.Errorf("the server counted %d restores, want 1", n)
				}
			})
		})
	}
}

// TestRestore: what is undone by a restore goes, in each way that it can hide in.
func TestRestore(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		since  int  // changes of others after the restore
		again  bool // of them one of the row that was written last before
		jobs   int  // before the restore, behind the last change of a row
		failed bool // Loads meanwhile
		within time.Duration
	}{
		"nothing since":                       {within: 2 * time.Second},
		"less since":                          {since: 1, within: 2 * time.Second},
		"as much since":                       {since: 2, within: 2 * time.Second},
		"as much since, and Loads failed":     {since: 2, failed: true, within: 3 * time.Second},
		"more since":                          {since: 3, within: 3 * time.Second},
		"more since, of the same row":         {since: 3, again: true, within: 3 * time.Second},
		"more since, in place of jobs":        {since: 6, jobs: 3, within: 3 * time.Second},
		"as much since, in place of jobs":     {since: 5, jobs: 3, within: 2 * time.Second},
		"less since, in place of jobs":        {since: 3, jobs: 3, within: 2 * time.Second},
		"in place of jobs, and Loads failed":  {since: 5, jobs: 3, failed: true, within: 3 * time.Second},
		"much more since, of the same row":    {since: 9, again: true, within: 3 * time.Second},
		"much more since, and Loads failed":   {since: 9, failed: true, within: 3 * time.Second},
		"less since, of the same row, failed": {since: 1, again: true, failed: true, within: 3 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inHistory(t, 1, func(h *history) {
				put := func(k registry.Key) { h.write(registry.Put(k)) }
				put(h.keys[0])
				put(h.keys[1])
				restore := h.registry.Backup()
				lost := h.keys[1]
				lost.Version, lost.Revoked = 1, 1
				put(lost) // lost by the registry, retained by the server
				put(h.keys[2])
				h.job(c.jobs)
				h.wait(1500 * time.Millisecond)
				h.read()
				if h.in(h.texts[lost.ID]) || !h.in(h.texts[h.keys[2].ID]) {
					t.Fatal("the test begins wrongly")
				}
				if c.failed {
					h.registry.set(func() { h.registry.mu.broken = storage.ErrUnavailable })
					h.wait(2 * time.Second)
				}
				restore()
				for n := range c.since {
					k := h.keys[3]
					if c.again && n == 0 {
						k = h.keys[2]
					}
					if n > 0 {
						k.Version = int64(n)
						if c.again {
							k.Version--
						}
					}
					k.Note = fmt.Sprint(n)
					put(k)
				}
				h.registry.set(func() { h.registry.mu.broken = nil })
				h.wait(c.within)
				for i, want := range []bool{true, false, c.again, c.since > 1 || c.since == 1 && !c.again, false} {
					if got := h.in(h.texts[h.keys[i].ID]); got != want {
						t.Errorf("key %d is let in: %v", i, got)
					}
				}
				h.settled(name)
				h.stop()
				if n := strings.Count(h.log.String(), "warifu restore mark"); n > 1 || n == 0 && c.since <= c.jobs+1 {
					t.Errorf("it is logged %d times:\n%s", n, &h.log)
				}
			})
		})
	}
}

// job makes changes that nobody audits.
func (h *history) job(n int) {
	h.Helper()
	for range n {
		h.jobs++
		job := registry.Job{ID: registry.ID{1, byte(h.jobs)}, Kind: "x", State: registry.JobPending}
		if _, err := h.registry.Apply(h.Context(), registry.Change{ID: registry.ID{2, byte(h.jobs)}, Jobs: []registry.Write[registry.Job]{registry.Put(job)}}); err != nil {
			h.Fatal(err)
		}
	}
}

func (h *history) write(writes ...registry.Write[registry.Key]) {
	h.Helper()
	h.apply(registry.Change{Keys: writes})
}

// TestRestoreBehindTheLastRow: what is undone are jobs, and in their place, behind
// the last change that is known of a row, come rows.
func TestRestoreBehindTheLastRow(t *testing.T) {
	t.Parallel()
	inHistory(t, 1, func(h *history) {
		h.write(registry.Put(h.keys[0]))
		restore := h.registry.Backup()
		h.job(5)
		h.wait(1500 * time.Millisecond)
		h.read()
		restore()
		h.write(registry.Put(h.keys[1]))
		h.job(5)
		h.write(registry.Put(h.keys[2]))
		h.settled("rows in place of jobs")
	})
}

// TestRestoreOfWhatWasDeleted: whoever begins when a row is deleted already never
// hears of it, and has to know it all the same when it is back.
func TestRestoreOfWhatWasDeleted(t *testing.T) {
	t.Parallel()
	inHistory(t, 1, func(h *history) {
		h.registry.set(func() { h.registry.mu.broken = storage.ErrUnavailable })
		h.write(registry.Put(h.keys[0]))
		h.write(registry.Put(h.keys[1]))
		restore := h.registry.Backup()
		gone := h.keys[0]
		gone.Version = 1
		h.write(registry.Delete(gone))
		h.registry.set(func() { h.registry.mu.broken = nil })
		h.wait(1500 * time.Millisecond)
		h.read() // now they begin
		restore()
		h.job(3)
		h.settled("a row that is back")
	})
}

// TestNoFalseAlarm: ordinary life reads little and begins nothing anew.
func TestNoFalseAlarm(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	inHistory(t, seed, func(h *history) {
		for range 40 {
			h.step()
			h.wait(1700 * time.Millisecond)
		}
		h.wait(5 * time.Minute)
		h.stop()
		if h.log.Len() > 0 {
			t.Errorf("it is logged:\n%s", &h.log)
		}
	})
}

// TestHistoryInACrowd: a change is found among many of the same instant.
func TestHistoryInACrowd(t *testing.T) {
	t.Parallel()
	inHistory(t, 1, func(h *history) {
		k := h.keys[0]
		h.apply(registry.Change{Keys: []registry.Write[registry.Key]{registry.Put(k)}})
		for n := range 5 {
			c := registry.Change{ID: registry.ID{9, byte(n)}}
			c.Audit = slices.Repeat([]registry.AuditEntry{{Actor: "a", Action: "b"}}, registry.ChangeAuditMax)
			if _, err := h.registry.Apply(h.Context(), c); err != nil {
				t.Fatal(err)
			}
		}
		w := checkpoint{revision: 1, change: registry.ID{1}, at: claim.FromTime(time.Now())}
		if there, err := hasCheckpoint(h.Context(), h.registry, w); err != nil || !there {
			t.Errorf("%v, %v", there, err)
		}
		for _, edit := range []func(*checkpoint){func(w *checkpoint) { w.revision = 2 }, func(w *checkpoint) { w.change[3]++ }, func(w *checkpoint) { w.at-- }} {
			other := w
			edit(&other)
			if there, err := hasCheckpoint(h.Context(), h.registry, other); err != nil || there {
				t.Errorf("%+v: %v, %v", other, there, err)
			}
		}
	})
}

func TestRestoreIsReportedAfterItsCheckFailed(t *testing.T) {
	t.Parallel()
	inHistory(t, 1, func(h *history) {
		h.write(registry.Put(h.keys[0]))
		restore := h.registry.Backup()
		h.write(registry.Put(h.keys[1]))
		h.wait(1500 * time.Millisecond)
		h.read()
		h.registry.set(func() { h.registry.mu.auditBroken = storage.ErrUnavailable })
		restore()
		h.job(3) // so that the revision does not go back
		h.wait(2 * time.Second)
		h.registry.set(func() { h.registry.mu.auditBroken = nil })
		h.wait(5 * time.Second)
		h.settled("a failed check")
		h.stop()
		if n := strings.Count(h.log.String(), "warifu restore mark"); n != 1 {
			t.Errorf("the restore is logged %d times:\n%s", n, &h.log)
		}
	})
}
