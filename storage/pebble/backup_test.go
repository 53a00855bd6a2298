package pebble

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
	"github.com/warifu/warifu/storage/storagetest/testseed"
)

// restored restores a backup to a directory and opens it at that time.
func restored(t *testing.T, fs vfs.FS, from, dir string, clock *storagetest.Clock) *Store {
	t.Helper()
	if _, err := Restore(t.Context(), RestoreConfig{From: from, Dir: dir, Clock: clock.Now, FS: fs}); err != nil {
		t.Fatal(err)
	}
	return mustOpen(t, Config{FS: fs, Dir: dir, Clock: clock.Now})
}

// TestBackupUnderLoad: while others write, a backup has all that was acknowledged before
// it was begun; restored, it goes on with fences above all that were ever given out, those
// that are not in it too, and nothing of it is lost by a crash.
func TestBackupUnderLoad(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	clock, fs, l := storagetest.NewClock(epoch), crashdisk.New(), newLedger()
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
	turns, late := make(chan struct{}), newLedger()
	var wg sync.WaitGroup
	for w := range crashWriters {
		wrng := rand.New(rand.NewPCG(rng.Uint64(), uint64(w)))
		wg.Go(func() {
			if err := work(s, []*ledger{l, late}, wrng, fmt.Sprintf("w%d", w), turns); err != nil {
				t.Errorf("worker: %v", err)
			}
		})
	}
	for i := range 6 {
		for range 8 {
			turns <- struct{}{}
		}
		acked, began := l.snapshot(), claim.FromTime(clock.Now())
		dir := fmt.Sprintf("backup-%d", i)
		m, err := s.Backup(t.Context(), dir, 0)
		if err != nil {
			t.Fatal(err)
		}
		if m.Of < began || m.Bytes() == 0 {
			t.Errorf("of %v, begun at %v, %d bytes", m.Of, began, m.Bytes())
		}
		for range 4 {
			turns <- struct{}{} // what is lost
		}
		left := fs.CrashClone(vfs.CrashCloneCfg{}) // a finished backup is durable
		r := restored(t, left, dir, "again", clock)
		if err := verify(r, acked); err != nil {
			t.Fatalf("backup %d: %v", i, err)
		}
		fresh := claimOne(t, r, "fresh", rng)
		for _, rec := range l.snapshot() {
			if rec.Fence >= fresh.Fence {
				t.Fatalf("fence %d after a restore, and %d was given out before", fresh.Fence, rec.Fence)
			}
		}
		left = left.CrashClone(vfs.CrashCloneCfg{})
		acked[fresh.Key] = fresh
		if err := verify(mustOpen(t, Config{FS: left, Dir: "again", Clock: clock.Now}), acked); err != nil {
			t.Fatalf("after a crash: %v", err)
		}
	}
	close(turns)
	wg.Wait()
}

// backedUp is a disk with a backup, and what is in it.
func backedUp(t *testing.T, clock *storagetest.Clock) (*crashdisk.Disk, map[claim.Key]claim.Record) {
	t.Helper()
	rng := rand.New(rand.NewPCG(1, 2))
	fs, l := crashdisk.New(), newLedger()
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
	for i := range 50 {
		l.ack(claimOne(t, s, fmt.Sprint("e", i), rng))
	}
	if _, err := s.Backup(t.Context(), "backup", 0); err != nil {
		t.Fatal(err)
	}
	return fs, l.snapshot()
}

// TestSlowBackups: a backup that is to go slowly does, and ends when it is told to.
func TestSlowBackups(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: crashdisk.New(), Clock: storagetest.NewClock(epoch).Now})
	claimOne(t, s, "kept", testRng())
	if m, err := s.Backup(t.Context(), "quick", 1<<30); err != nil || m.Bytes() == 0 {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() {
		_, err := s.Backup(ctx, "slow", 1) // a byte a second
		ended <- err
	}()
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	if _, err := ReadManifest(s.cfg.FS, "slow"); !errors.Is(err, ErrBackup) {
		t.Errorf("it is a backup: %v", err)
	}
}

// TestClockBehindABackup: a machine whose clock is behind goes on from the backup's time.
func TestClockBehindABackup(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	fs, acked := backedUp(t, clock)
	behind := storagetest.NewClock(epoch.Add(-time.Hour))
	s := restored(t, fs, "backup", "again", behind)
	if err := verify(s, acked); err != nil {
		t.Fatal(err)
	}
	fresh := claimOne(t, s, "fresh", rand.New(rand.NewPCG(1, 3)))
	if fresh.ClaimedAt < claim.FromTime(epoch) {
		t.Errorf("claimed at %v", fresh.ClaimedAt.Std())
	}
}

// TestFencesOfTheLost: fences that the lost store gave out ahead of its clock, after
// restarts, and those of the same instant, are below all that come after a restore.
func TestFencesOfTheLost(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(t *testing.T, fs vfs.FS, clock *storagetest.Clock) claim.Fence{
		"ahead of the clock": func(t *testing.T, fs vfs.FS, clock *storagetest.Clock) (highest claim.Fence) {
			t.Helper()
			for i := range 10 { // each start goes on above what the one before may have given out
				s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
				highest = claimOne(t, s, fmt.Sprint("lost-", i), testRng()).Fence
				must(t, s.Close())
			}
			return highest
		},
		"of the same instant": func(t *testing.T, fs vfs.FS, clock *storagetest.Clock) claim.Fence {
			t.Helper()
			clock.Advance(30 * 24 * time.Hour)
			s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
			return claimOne(t, s, "lost", testRng()).Fence
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clock, fs := storagetest.NewClock(epoch), crashdisk.New()
			s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
			claimOne(t, s, "kept", testRng())
			if _, err := s.Backup(t.Context(), "backup", 0); err != nil {
				t.Fatal(err)
			}
			must(t, s.Close())
			lost := lose(t, fs, clock)
			if got := claimOne(t, restored(t, fs, "backup", "again", clock), "new", testRng()).Fence; got <= lost {
				t.Errorf("fence %d, and %d was given out", got, lost)
			}
		})
	}
}

// TestBackupWaits: where memory waits to be written out, and there is no room to freeze
// what is active, a backup waits, and has all of it.
func TestBackupWaits(t *testing.T) {
	t.Parallel()
	clock, v := storagetest.NewClock(epoch), newTrouble()
	fs := errorfs.Wrap(crashdisk.New(), v)
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
	v.fail(makesFlush)
	l := newLedger()
	for i := range frozenMax + 1 {
		l.ack(claimOne(t, s, fmt.Sprint("e", i), testRng()))
		s.mu.Lock()
		s.freeze()
		s.mu.Unlock()
	}
	short, end := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer end()
	if _, err := s.Backup(short, "b1", 0); !errors.Is(err, storage.ErrUnavailable) {
		t.Errorf("a backup of what is not written out: %v", err)
	}
	v.end()
	if _, err := s.Backup(t.Context(), "b2", 0); err != nil {
		t.Fatal(err)
	}
	if err := verify(restored(t, fs, "b2", "again", clock), l.snapshot()); err != nil {
		t.Error(err)
	}
}

// TestDamagedBackups: whatever is wrong with a backup, no store is made of it.
func TestDamagedBackups(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	base, _ := backedUp(t, clock)
	names, err := base.List("backup/db")
	if err != nil || len(names) < 3 {
		t.Fatal(names, err)
	}
	wrong := map[string]func(t *testing.T, fs vfs.FS){
		"no manifest": func(t *testing.T, fs vfs.FS) { t.Helper(); must(t, fs.Remove("backup/"+ManifestName)) },
		"another file": func(t *testing.T, fs vfs.FS) {
			t.Helper()
			rewrite(t, fs, "backup/db/000099.sst", func([]byte) []byte { return []byte("x") })
		},
		"a flipped manifest": func(t *testing.T, fs vfs.FS) {
			t.Helper()
			rewrite(t, fs, "backup/"+ManifestName, func(b []byte) []byte { return []byte(strings.Replace(string(b), `"of_us": 1`, `"of_us": 2`, 1)) })
		},
		"a manifest that leads elsewhere": func(t *testing.T, fs vfs.FS) {
			t.Helper()
			m, err := ReadManifest(fs, "backup")
			must(t, err)
			m.Files[0].Name = "../" + m.Files[0].Name
			m.Sum = m.sum()
			must(t, writeManifest(fs, "backup", m))
		},
		"a manifest of another format": func(t *testing.T, fs vfs.FS) {
			t.Helper()
			m, err := ReadManifest(fs, "backup")
			must(t, err)
			m.Store++
			m.Sum = m.sum()
			must(t, writeManifest(fs, "backup", m))
		},
	}
	for _, name := range names {
		wrong[name+" is missing"] = func(t *testing.T, fs vfs.FS) { t.Helper(); must(t, fs.Remove("backup/db/"+name)) }
		if info, err := base.Stat("backup/db/" + name); err == nil && info.Size() == 0 {
			continue // an empty file cannot be shortened or changed
		}
		wrong[name+" is short"] = func(t *testing.T, fs vfs.FS) {
			t.Helper()
			rewrite(t, fs, "backup/db/"+name, func(b []byte) []byte { return b[:max(0, len(b)-1)] })
		}
		wrong[name+" has a flipped bit"] = func(t *testing.T, fs vfs.FS) {
			t.Helper()
			rewrite(t, fs, "backup/db/"+name, func(b []byte) []byte { b[len(b)/2] ^= 4; return b })
		}
	}
	for what, spoil := range wrong {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			fs := base.CrashClone(vfs.CrashCloneCfg{})
			if _, n, err := VerifyBackup(t.Context(), fs, "backup"); err != nil || n != 50 {
				t.Errorf("before it was: %d records, %v", n, err)
			}
			spoil(t, fs)
			if _, _, err := VerifyBackup(t.Context(), fs, "backup"); !errors.Is(err, ErrBackup) {
				t.Errorf("looked at: %v", err)
			}
			_, err := Restore(t.Context(), RestoreConfig{From: "backup", Dir: "again", Clock: clock.Now, FS: fs})
			if !errors.Is(err, ErrBackup) {
				t.Errorf("%v", err)
			}
			if _, err := fs.Stat("again/" + identityName); err == nil {
				t.Error("there is a store")
			}
		})
	}
}

// TestRefusedRestores: nothing is overwritten, and an interrupted restore is no store.
func TestRefusedRestores(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	fs, _ := backedUp(t, clock)
	restore := func(ctx context.Context, dir string) error {
		_, err := Restore(ctx, RestoreConfig{From: "backup", Dir: dir, Clock: clock.Now, FS: fs})
		return err
	}
	if err := restore(t.Context(), "store"); err == nil || !strings.Contains(err.Error(), "not empty") {
		t.Errorf("over a store: %v", err)
	}
	ended, end := context.WithCancel(t.Context())
	end()
	if err := restore(ended, "again"); !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	if err := restore(t.Context(), "again"); err == nil || !strings.Contains(err.Error(), "delete the directory and restore again") {
		t.Errorf("over half a restore: %v", err)
	}
	if _, err := Open(Config{Dir: "again", FS: fs, Clock: clock.Now}); !errors.Is(err, storage.ErrDamaged) {
		t.Errorf("half a restore is opened: %v", err)
	}
	var seen *Manifest
	_, err := Restore(t.Context(), RestoreConfig{From: "backup", Dir: "third", Clock: clock.Now, FS: fs, Finish: func(_ context.Context, s *Store, m *Manifest) error {
		seen = m
		return verify(s, map[claim.Key]claim.Record{{Tenant: 1, Consumer: "c", EventID: "never"}: {}})
	}})
	if !errors.Is(err, errLost) || seen == nil {
		t.Errorf("what could not be said of a restore: %v", err)
	}
	if _, err := Open(Config{Dir: "third", FS: fs, Clock: clock.Now}); !errors.Is(err, storage.ErrDamaged) {
		t.Errorf("and the store is opened: %v", err)
	}
	if _, err := Restore(t.Context(), RestoreConfig{}); err == nil {
		t.Error("nothing was restored to nowhere")
	}
}

// TestRefusedBackups: where something is, nothing is written; a closed store says so; and
// one whose memory cannot be written out waits no longer than its caller.
func TestRefusedBackups(t *testing.T) {
	t.Parallel()
	clock, fs := storagetest.NewClock(epoch), crashdisk.New()
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
	if _, err := s.Backup(t.Context(), "store", 0); err == nil || !strings.Contains(err.Error(), "already exists") {
		t.Errorf("over the store itself: %v", err)
	}
	claimOne(t, s, "e", testRng())
	ended, end := context.WithCancel(t.Context())
	end()
	if _, err := s.Backup(ended, "b1", 0); err == nil {
		t.Error("a caller who has left is waited for")
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Backup(t.Context(), "b2", 0); !errors.Is(err, storage.ErrClosed) {
		t.Error(err)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func rewrite(t *testing.T, fs vfs.FS, path string, change func([]byte) []byte) {
	t.Helper()
	var data []byte
	if f, err := fs.Open(path); err == nil {
		if data, err = io.ReadAll(f); err != nil {
			t.Fatal(err)
		}
		must(t, f.Close())
	}
	f, err := fs.Create(path, vfs.WriteCategoryUnspecified)
	must(t, err)
	_, err = f.Write(change(data))
	must(t, err)
	must(t, f.Close())
}
