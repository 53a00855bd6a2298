package tenant

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// The registry stores tenants, keys and jobs, and every write raises its revision. A server polls it
// with Load for the changes since the revision that it knows. Restoring a backup loses writes and
// reuses their revisions. The server must notice that, reload everything, and log a hint to run
// "warifu restore status". It writes lost revocations back to the registry after writeBackDelay.

// keyCache imitates a component that caches keys from OnChange or from its own Loads. It keeps
// the newer of two rows, and resets only when a full load has a lower revision.
type keyCache struct {
	revision registry.Revision
	keys     map[string]registry.Key
}

func (f *keyCache) merge(c *registry.Changes) {
	if f.keys == nil || c.Full && c.Revision < f.revision {
		f.keys = map[string]registry.Key{}
	}
	f.revision = c.Revision
	for _, k := range c.Keys {
		if k.Revision >= f.keys[k.ID].Revision {
			f.keys[k.ID] = k
		}
	}
}

func (f *keyCache) accepts(id string) bool {
	k, ok := f.keys[id]
	return ok && !k.Deleted && k.Revoked == 0
}

// restoreFixture changes keys at random, writes unaudited jobs, and restores backups.
type restoreFixture struct {
	*syncFixture
	rng         *rand.Rand
	notified    *keyCache // fed by OnChange
	polled      keyCache  // fed by reader
	reader      registry.Registry
	keys        []registry.Key
	credentials map[string]string
	backups     []func()
	jobs        int
	healthy     bool // no fault is injected, so a Load must succeed
}

const activeKeys = 6

// randomChange creates, revokes or deletes a key, or writes a job.
func (h *restoreFixture) randomChange() {
	h.Helper()
	rows, err := h.registry.RegistryModel.Load(h.Context(), 0)
	if err != nil {
		h.Fatal(err)
	}
	stored := map[string]registry.Key{}
	for _, k := range rows.Keys {
		stored[k.ID] = k
	}
	k, action := h.keys[len(h.keys)-1-h.rng.IntN(activeKeys)], "put"
	if old, ok := stored[k.ID]; ok {
		k, action = old, []string{"revoke", "delete"}[h.rng.IntN(2)]
	} else { // a new ID, because a revoked one stays revoked
		secret, created := NewKey("test")
		k.ID, k.Secret = created.ID, created.SecretSHA256
		h.keys, h.credentials[k.ID] = append(h.keys, k), secret
	}
	c := registry.Change{Keys: []registry.Write[registry.Key]{registry.Put(k)}}
	switch {
	case h.rng.IntN(3) == 0:
		h.writeJobs(1)
		return
	case action == "delete":
		c.Keys = []registry.Write[registry.Key]{registry.Delete(k)}
	case action == "revoke":
		c.Keys[0].Row.Revoked = 1
	}
	h.apply(c)
}

// randomEvent makes a change, a backup or a restore, or toggles a fault. It then lets time pass.
func (h *restoreFixture) randomEvent() {
	h.Helper()
	switch n := h.rng.IntN(10); {
	case n < 6:
		h.randomChange()
	case n == 6:
		h.backups = append(h.backups, h.registry.Backup())
	case n == 7 && len(h.backups) > 0:
		h.backups[h.rng.IntN(len(h.backups))]()
	case n == 8:
		var broken error
		if h.rng.IntN(2) == 0 {
			broken = storage.ErrUnavailable
		}
		h.registry.withLock(func() { h.registry.mu.loadErr = broken })
	case n == 9:
		var broken error
		if h.rng.IntN(2) == 0 {
			broken = storage.ErrUnavailable
		}
		h.registry.withLock(func() { h.registry.mu.auditErr = broken })
	}
	h.wait([]time.Duration{0, time.Microsecond, time.Second / 3, 1100 * time.Millisecond, 5 * time.Second}[h.rng.IntN(5)])
	if h.rng.IntN(4) == 0 {
		h.poll()
	}
}

// poll updates the polled cache through the reader.
func (h *restoreFixture) poll() {
	c, err := h.reader.Load(h.Context(), h.polled.revision)
	if err != nil && h.healthy {
		h.Fatal(err)
	}
	if err == nil {
		if c.Full {
			h.polled = keyCache{}
		}
		h.polled.merge(&c)
	}
}

// checkConverged clears all faults, and checks that the server and both caches agree with the registry.
func (h *restoreFixture) checkConverged(why string) {
	h.Helper()
	h.registry.withLock(func() { h.registry.mu.loadErr, h.registry.mu.auditErr = nil, nil })
	h.wait(writeBackDelay + 5*time.Second)
	h.healthy = true
	h.poll()
	h.healthy = false
	rows, err := h.registry.RegistryModel.Load(h.Context(), 0)
	if err != nil {
		h.Fatal(err)
	}
	fresh := newRows(h, nil)
	fresh.Merge(&rows)
	expected := NewDirectory(fresh.Table())
	for _, k := range h.keys {
		_, want := expected.Authenticate(h.credentials[k.ID], time.Now())
		if got := h.accepts(h.credentials[k.ID]); got != want || h.notified.accepts(k.ID) != want || h.polled.accepts(k.ID) != want {
			h.Fatalf("%s: key %s is accepted by the server: %v, the notified cache: %v, the polled cache: %v; want %v", why, k.ID, got, h.notified.accepts(k.ID), h.polled.accepts(k.ID), want)
		}
	}
}

func withRestoreFixture(t *testing.T, seed uint64, f func(*restoreFixture)) {
	t.Helper()
	notified := &keyCache{}
	withSyncer(t, func(_ *syncFixture, cfg *SyncConfig) { cfg.OnChange = notified.merge }, func(w *syncFixture) {
		h := &restoreFixture{syncFixture: w, rng: rand.New(rand.NewPCG(seed, 1)), notified: notified, credentials: map[string]string{}, reader: NewReader(w.registry)}
		for range activeKeys {
			text, k := newKeyRow(0, "read")
			h.keys, h.credentials[k.ID] = append(h.keys, k), text
		}
		f(h)
	})
}

func TestCachesConvergeAfterRandomRestoresWithoutARestart(t *testing.T) {
	t.Parallel()
	seed, histories := testseed.New(t), uint64(20)
	if os.Getenv("WARIFU_SOAK") != "" {
		histories = 3000
	}
	for n := range histories {
		for _, frozen := range []bool{false, true} {
			withRestoreFixture(t, seed+n, func(h *restoreFixture) {
				if frozen {
					h.freezeStoreTime()
				}
				for range 3 {
					for range 15 {
						h.randomEvent()
					}
					h.checkConverged(fmt.Sprintf("seed %d, frozen store time %v", seed+n, frozen))
				}
			})
			if t.Failed() {
				return
			}
		}
	}
}

// Each row has the writes that the restore loses, and as many that follow it. Store time is
// frozen, so both histories have the same revisions and the same commit times.
func TestRestoreIsDetectedWhenRevisionAndCommitTimeAreReused(t *testing.T) {
	t.Parallel()
	create := func(i int) func(*restoreFixture) {
		return func(h *restoreFixture) { h.writeKeys(registry.Put(h.keys[i])) }
	}
	job := func(h *restoreFixture) { h.writeJobs(1) }
	remove := func(h *restoreFixture) {
		k := h.keys[0]
		k.Version = 1
		h.writeKeys(registry.Delete(k))
	}
	for name, c := range map[string]struct{ lost, since []func(*restoreFixture) }{
		"a key replaces a key":      {lost: []func(*restoreFixture){create(1)}, since: []func(*restoreFixture){create(2)}},
		"a job replaces a key":      {lost: []func(*restoreFixture){create(1)}, since: []func(*restoreFixture){job}},
		"a key replaces a job":      {lost: []func(*restoreFixture){job}, since: []func(*restoreFixture){create(1)}},
		"a job replaces a deletion": {lost: []func(*restoreFixture){remove}, since: []func(*restoreFixture){job}},
		"a deletion replaces a job": {lost: []func(*restoreFixture){job}, since: []func(*restoreFixture){remove}},
		"both histories end in jobs": {
			lost: []func(*restoreFixture){create(1), job}, since: []func(*restoreFixture){create(2), job},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withRestoreFixture(t, 1, func(h *restoreFixture) {
				h.freezeStoreTime()
				create(0)(h)
				restore := h.registry.Backup()
				for _, change := range c.lost {
					change(h)
				}
				h.checkConverged("before the restore")
				// No Load may see the lower revision, which would reveal the restore.
				h.registry.withLock(func() { h.registry.mu.loadErr = storage.ErrUnavailable })
				restore()
				for _, change := range c.since {
					change(h)
				}
				h.checkConverged("after the restore")
				if n := h.sync.Stats().Restores; n != 1 {
					t.Errorf("the server counted %d restores, want 1", n)
				}
			})
		})
	}
}

// New writes can hide a restore, by bringing the revision back to or above the cached one.
func TestRestoreIsDetectedHoweverManyWritesFollowIt(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		writesAfter     int  // key writes after the restore, which loses 2 key writes and the jobs
		rewritesLostKey bool // the first of them rewrites the last lost key
		lostJobs        int  // jobs written after the lost keys
		loadsFail       bool // Loads fail around the restore
		within          time.Duration
	}{
		"no writes":                             {within: 2 * time.Second},
		"fewer writes than lost":                {writesAfter: 1, within: 2 * time.Second},
		"as many writes as lost":                {writesAfter: 2, within: 2 * time.Second},
		"as many writes, Loads fail":            {writesAfter: 2, loadsFail: true, within: 3 * time.Second},
		"more writes than lost":                 {writesAfter: 3, within: 3 * time.Second},
		"more writes, same row":                 {writesAfter: 3, rewritesLostKey: true, within: 3 * time.Second},
		"more writes, jobs lost":                {writesAfter: 6, lostJobs: 3, within: 3 * time.Second},
		"as many writes, jobs lost":             {writesAfter: 5, lostJobs: 3, within: 2 * time.Second},
		"fewer writes, jobs lost":               {writesAfter: 3, lostJobs: 3, within: 2 * time.Second},
		"as many writes, jobs lost, Loads fail": {writesAfter: 5, lostJobs: 3, loadsFail: true, within: 3 * time.Second},
		"many more writes, same row":            {writesAfter: 9, rewritesLostKey: true, within: 3 * time.Second},
		"many more writes, Loads fail":          {writesAfter: 9, loadsFail: true, within: 3 * time.Second},
		"fewer writes, same row, Loads fail":    {writesAfter: 1, rewritesLostKey: true, loadsFail: true, within: 3 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withRestoreFixture(t, 1, func(h *restoreFixture) {
				put := func(k registry.Key) { h.writeKeys(registry.Put(k)) }
				put(h.keys[0])
				put(h.keys[1])
				restore := h.registry.Backup()
				lost := h.keys[1]
				lost.Version, lost.Revoked = 1, 1
				put(lost) // lost by the registry, retained by the server
				put(h.keys[2])
				h.writeJobs(c.lostJobs)
				h.wait(1500 * time.Millisecond)
				h.poll()
				if h.accepts(h.credentials[lost.ID]) || !h.accepts(h.credentials[h.keys[2].ID]) {
					t.Fatal("the server has not loaded the writes that the restore will lose")
				}
				if c.loadsFail {
					h.registry.withLock(func() { h.registry.mu.loadErr = storage.ErrUnavailable })
					h.wait(2 * time.Second)
				}
				restore()
				for n := range c.writesAfter {
					k := h.keys[3]
					if c.rewritesLostKey && n == 0 {
						k = h.keys[2]
					}
					// A write must state the row's present version.
					if n > 0 {
						k.Version = int64(n)
						if c.rewritesLostKey {
							k.Version--
						}
					}
					k.Note = fmt.Sprint(n)
					put(k)
				}
				h.registry.withLock(func() { h.registry.mu.loadErr = nil })
				h.wait(c.within)
				// Key 0 is in the backup. Key 1 stays revoked. Key 2 is lost unless it was written again.
				// Key 3 exists only if a write after the restore created it, and key 4 never did.
				for i, want := range []bool{true, false, c.rewritesLostKey, c.writesAfter > 1 || c.writesAfter == 1 && !c.rewritesLostKey, false} {
					if got := h.accepts(h.credentials[h.keys[i].ID]); got != want {
						t.Errorf("key %d accepted = %v, want %v", i, got, want)
					}
				}
				h.checkConverged(name)
				h.stop()
				if n := strings.Count(h.log.String(), "warifu restore status"); n > 1 || n == 0 && c.writesAfter <= c.lostJobs+1 {
					t.Errorf("the restore was logged %d times, want once (optional if more writes follow):\n%s", n, &h.log)
				}
			})
		})
	}
}

// writeJobs makes n registry changes that raise the revision but leave no audit entry.
func (h *restoreFixture) writeJobs(n int) {
	h.Helper()
	for range n {
		h.jobs++
		job := registry.Job{ID: registry.ID{1, byte(h.jobs)}, Kind: "x", State: registry.JobPending}
		if _, err := h.registry.Apply(h.Context(), registry.Change{ID: registry.ID{2, byte(h.jobs)}, Jobs: []registry.Write[registry.Job]{registry.Put(job)}}); err != nil {
			h.Fatal(err)
		}
	}
}

func (h *restoreFixture) writeKeys(writes ...registry.Write[registry.Key]) {
	h.Helper()
	h.apply(registry.Change{Keys: writes})
}

// The restore loses only jobs, so the last key write that the server knows of still exists.
func TestKeysThatReuseTheRevisionsOfLostJobsAreLoaded(t *testing.T) {
	t.Parallel()
	withRestoreFixture(t, 1, func(h *restoreFixture) {
		h.writeKeys(registry.Put(h.keys[0]))
		restore := h.registry.Backup()
		h.writeJobs(5)
		h.wait(1500 * time.Millisecond)
		h.poll()
		restore()
		h.writeKeys(registry.Put(h.keys[1]))
		h.writeJobs(5)
		h.writeKeys(registry.Put(h.keys[2]))
		h.checkConverged("rows in place of jobs")
	})
}

// The caches first load after the deletion, so they have never seen the key.
func TestRestoreBringsBackAKeyDeletedBeforeTheFirstLoad(t *testing.T) {
	t.Parallel()
	withRestoreFixture(t, 1, func(h *restoreFixture) {
		h.registry.withLock(func() { h.registry.mu.loadErr = storage.ErrUnavailable })
		h.writeKeys(registry.Put(h.keys[0]))
		h.writeKeys(registry.Put(h.keys[1]))
		restore := h.registry.Backup()
		removed := h.keys[0]
		removed.Version = 1
		h.writeKeys(registry.Delete(removed))
		h.registry.withLock(func() { h.registry.mu.loadErr = nil })
		h.wait(1500 * time.Millisecond)
		h.poll() // the first successful Load
		restore()
		h.writeJobs(3)
		h.checkConverged("a restored key")
	})
}

func TestOrdinaryChangesAreNotReportedAsARestore(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	withRestoreFixture(t, seed, func(h *restoreFixture) {
		for range 40 {
			h.randomChange()
			h.wait(1700 * time.Millisecond)
		}
		h.wait(5 * time.Minute)
		h.stop()
		if h.log.Len() > 0 {
			t.Errorf("unexpected log output:\n%s", &h.log)
		}
	})
}

// A checkpoint identifies an audited change. Its absence from the audit log reveals a restore.
func TestCheckpointIsFoundAmongManyEntriesOfOneInstant(t *testing.T) {
	t.Parallel()
	withRestoreFixture(t, 1, func(h *restoreFixture) {
		// The checkpoint's change is followed by 5 changes with the most audit entries, at the same time.
		k := h.keys[0]
		h.apply(registry.Change{Keys: []registry.Write[registry.Key]{registry.Put(k)}})
		for n := range 5 {
			c := registry.Change{ID: registry.ID{9, byte(n)}}
			c.Audit = slices.Repeat([]registry.AuditEntry{{Actor: "a", Action: "b"}}, registry.ChangeAuditMax)
			if _, err := h.registry.Apply(h.Context(), c); err != nil {
				t.Fatal(err)
			}
		}
		known := checkpoint{revision: 1, change: registry.ID{1}, at: claim.FromTime(time.Now())}
		if found, err := hasCheckpoint(h.Context(), h.registry, known); err != nil || !found {
			t.Errorf("hasCheckpoint = %v, %v; want true", found, err)
		}
		for _, edit := range []func(*checkpoint){func(w *checkpoint) { w.revision = 2 }, func(w *checkpoint) { w.change[3]++ }, func(w *checkpoint) { w.at-- }} {
			other := known
			edit(&other)
			if found, err := hasCheckpoint(h.Context(), h.registry, other); err != nil || found {
				t.Errorf("hasCheckpoint(%+v) = %v, %v; want false", other, found, err)
			}
		}
	})
}

func TestRestoreIsReportedAfterItsCheckFailed(t *testing.T) {
	t.Parallel()
	withRestoreFixture(t, 1, func(h *restoreFixture) {
		h.writeKeys(registry.Put(h.keys[0]))
		restore := h.registry.Backup()
		h.writeKeys(registry.Put(h.keys[1]))
		h.wait(1500 * time.Millisecond)
		h.poll()
		h.registry.withLock(func() { h.registry.mu.auditErr = storage.ErrUnavailable })
		restore()
		h.writeJobs(3) // so that the revision does not go back
		h.wait(2 * time.Second)
		h.registry.withLock(func() { h.registry.mu.auditErr = nil })
		h.wait(5 * time.Second)
		h.checkConverged("a failed check")
		h.stop()
		if n := strings.Count(h.log.String(), "warifu restore status"); n != 1 {
			t.Errorf("the restore was logged %d times, want once:\n%s", n, &h.log)
		}
	})
}
