package pebble

import (
	"bytes"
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

	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
)

// restoreAndOpen restores a backup to a directory and opens the store.
func restoreAndOpen(t *testing.T, fs vfs.FS, from, dir string, clock *storagetest.Clock) *Store {
	t.Helper()
	if _, err := Restore(t.Context(), RestoreConfig{From: from, Dir: dir, Clock: clock.Now, FS: fs}); err != nil {
		t.Fatal(err)
	}
	return mustOpen(t, Config{FS: fs, Dir: dir, Clock: clock.Now})
}

// The restored store must also issue fencing tokens above all earlier ones, including
// those that the backup lacks, and must survive a crash.
func TestBackupUnderLoadHasEveryAcknowledgedWrite(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	clock, fs, ledger := storagetest.NewClock(epoch), crashdisk.New(), newAckedRecords()
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
	// Each send on turns lets one of the background writers do one round of claims and completions.
	turns, late := make(chan struct{}), newAckedRecords()
	var wg sync.WaitGroup
	for w := range crashWriters {
		wrng := rand.New(rand.NewPCG(rng.Uint64(), uint64(w)))
		wg.Go(func() {
			if err := runWorkload(s, []*ackedRecords{ledger, late}, wrng, fmt.Sprintf("w%d", w), turns); err != nil {
				t.Errorf("worker: %v", err)
			}
		})
	}
	for i := range 6 {
		for range 8 {
			turns <- struct{}{}
		}
		acked, start := ledger.snapshot(), claim.FromTime(clock.Now())
		dir := fmt.Sprintf("backup-%d", i)
		m, err := s.Backup(t.Context(), dir, 0)
		if err != nil {
			t.Fatal(err)
		}
		if m.Of < start || m.Bytes() == 0 {
			t.Errorf("backup is of %v with %d bytes, want a non-empty one no older than %v", m.Of, m.Bytes(), start)
		}
		for range 4 {
			turns <- struct{}{} // writes that the backup lacks
		}
		crashed := fs.CrashClone(vfs.CrashCloneCfg{}) // a finished backup is durable
		r := restoreAndOpen(t, crashed, dir, "again", clock)
		if err := checkHasAcked(r, acked); err != nil {
			t.Fatalf("backup %d: %v", i, err)
		}
		fresh := claimOne(t, r, "fresh", rng)
		for _, rec := range ledger.snapshot() {
			if rec.Fence >= fresh.Fence {
				t.Fatalf("fence %d after the restore is not above the earlier fence %d", fresh.Fence, rec.Fence)
			}
		}
		crashed = crashed.CrashClone(vfs.CrashCloneCfg{})
		acked[fresh.Key] = fresh
		if err := checkHasAcked(mustOpen(t, Config{FS: crashed, Dir: "again", Clock: clock.Now}), acked); err != nil {
			t.Fatalf("after a crash: %v", err)
		}
	}
	close(turns)
	wg.Wait()
}

// diskWithBackup returns a disk with a store in "store" and its backup in "backup", and the 50 records in it.
func diskWithBackup(t *testing.T, clock *storagetest.Clock) (*crashdisk.Disk, map[claim.Key]claim.Record) {
	t.Helper()
	rng := rand.New(rand.NewPCG(1, 2))
	fs, l := crashdisk.New(), newAckedRecords()
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
	for i := range 50 {
		l.ack(claimOne(t, s, fmt.Sprint("e", i), rng))
	}
	if _, err := s.Backup(t.Context(), "backup", 0); err != nil {
		t.Fatal(err)
	}
	return fs, l.snapshot()
}

func TestCanceledRateLimitedBackupLeavesNoManifest(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: crashdisk.New(), Clock: storagetest.NewClock(epoch).Now})
	claimOne(t, s, "kept", testRng())
	if m, err := s.Backup(t.Context(), "quick", 1<<30); err != nil || m.Bytes() == 0 {
		t.Fatalf("Backup at 1 GiB/s = %v, want a non-empty backup", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() {
		_, err := s.Backup(ctx, "slow", 1) // a byte a second
		ended <- err
	}()
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Errorf("Backup = %v, want context.Canceled", err)
	}
	if _, err := ReadManifest(s.cfg.FS, "slow"); !errors.Is(err, ErrBackup) {
		t.Errorf("ReadManifest of the canceled backup = %v, want ErrBackup", err)
	}
}

func TestRestoredStoreTimeDoesNotFallBehindTheBackup(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	fs, acked := diskWithBackup(t, clock)
	behind := storagetest.NewClock(epoch.Add(-time.Hour))
	s := restoreAndOpen(t, fs, "backup", "again", behind)
	if err := checkHasAcked(s, acked); err != nil {
		t.Fatal(err)
	}
	fresh := claimOne(t, s, "fresh", rand.New(rand.NewPCG(1, 3)))
	if fresh.ClaimedAt < claim.FromTime(epoch) {
		t.Errorf("claimed at %v, want no earlier than the backup's time", fresh.ClaimedAt.Std())
	}
}

// The lost store issues more tokens after the backup: either ahead of its clock, or at
// the same instant as the restore.
func TestRestoredStoreIssuesTokensAboveThoseOfTheLostStore(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(t *testing.T, fs vfs.FS, clock *storagetest.Clock) claim.Fence{
		"ahead of the clock": func(t *testing.T, fs vfs.FS, clock *storagetest.Clock) (highest claim.Fence) {
			t.Helper()
			for i := range 10 { // each start skips the tokens that the previous one may have issued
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
			if got := claimOne(t, restoreAndOpen(t, fs, "backup", "again", clock), "new", testRng()).Fence; got <= lost {
				t.Errorf("fence = %d, want above the lost store's %d", got, lost)
			}
		})
	}
}

// Flushes fail, and the limit of frozen memtables is reached, so the active one cannot be frozen.
func TestBackupWaitsUntilAllMemtablesAreFlushed(t *testing.T) {
	t.Parallel()
	clock, faults := storagetest.NewClock(epoch), newFSFaults()
	fs := errorfs.Wrap(crashdisk.New(), faults)
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
	faults.fail(createsFlushFile)
	l := newAckedRecords()
	for i := range frozenMax + 1 {
		l.ack(claimOne(t, s, fmt.Sprint("e", i), testRng()))
		s.mu.Lock()
		s.freeze()
		s.mu.Unlock()
	}
	short, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, err := s.Backup(short, "b1", 0); !errors.Is(err, storage.ErrUnavailable) {
		t.Errorf("Backup while flushes fail = %v, want ErrUnavailable", err)
	}
	faults.stop()
	if _, err := s.Backup(t.Context(), "b2", 0); err != nil {
		t.Fatal(err)
	}
	if err := checkHasAcked(restoreAndOpen(t, fs, "b2", "again", clock), l.snapshot()); err != nil {
		t.Error(err)
	}
}

func TestCorruptBackupFailsVerificationAndRestore(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	base, _ := diskWithBackup(t, clock)
	names, err := base.List("backup/db")
	if err != nil || len(names) < 3 {
		t.Fatalf("backup files = %v, %v; want at least 3", names, err)
	}
	corruptions := map[string]func(t *testing.T, fs vfs.FS){
		"no manifest": func(t *testing.T, fs vfs.FS) { t.Helper(); must(t, fs.Remove("backup/"+ManifestName)) },
		"an extra file": func(t *testing.T, fs vfs.FS) {
			t.Helper()
			rewriteFile(t, fs, "backup/db/000099.sst", func([]byte) []byte { return []byte("x") })
		},
		"a flipped manifest": func(t *testing.T, fs vfs.FS) {
			t.Helper()
			rewriteFile(t, fs, "backup/"+ManifestName, func(b []byte) []byte { return []byte(strings.Replace(string(b), `"of_us": 1`, `"of_us": 2`, 1)) })
		},
		"a manifest with a path outside the backup": func(t *testing.T, fs vfs.FS) {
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
		corruptions[name+" is missing"] = func(t *testing.T, fs vfs.FS) { t.Helper(); must(t, fs.Remove("backup/db/"+name)) }
		if info, err := base.Stat("backup/db/" + name); err == nil && info.Size() == 0 {
			continue // an empty file cannot be shortened or changed
		}
		corruptions[name+" is short"] = func(t *testing.T, fs vfs.FS) {
			t.Helper()
			rewriteFile(t, fs, "backup/db/"+name, func(b []byte) []byte { return b[:max(0, len(b)-1)] })
		}
		corruptions[name+" has a flipped bit"] = func(t *testing.T, fs vfs.FS) {
			t.Helper()
			rewriteFile(t, fs, "backup/db/"+name, func(b []byte) []byte { b[len(b)/2] ^= 4; return b })
		}
	}
	for what, corrupt := range corruptions {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			fs := base.CrashClone(vfs.CrashCloneCfg{})
			if _, n, err := VerifyBackup(t.Context(), fs, "backup"); err != nil || n != 50 {
				t.Errorf("VerifyBackup before the corruption = %d records, %v; want 50", n, err)
			}
			corrupt(t, fs)
			if _, _, err := VerifyBackup(t.Context(), fs, "backup"); !errors.Is(err, ErrBackup) {
				t.Errorf("VerifyBackup = %v, want ErrBackup", err)
			}
			_, err := Restore(t.Context(), RestoreConfig{From: "backup", Dir: "again", Clock: clock.Now, FS: fs})
			if !errors.Is(err, ErrBackup) {
				t.Errorf("Restore = %v, want ErrBackup", err)
			}
			if _, err := fs.Stat("again/" + identityName); err == nil {
				t.Error("the failed restore created a store")
			}
		})
	}
}

func TestRestoreOverwritesNothingAndIfInterruptedDoesNotOpen(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	fs, _ := diskWithBackup(t, clock)
	restore := func(ctx context.Context, dir string) error {
		_, err := Restore(ctx, RestoreConfig{From: "backup", Dir: dir, Clock: clock.Now, FS: fs})
		return err
	}
	if err := restore(t.Context(), "store"); err == nil || !strings.Contains(err.Error(), "not empty") {
		t.Errorf("restore over a store = %v, want a not empty error", err)
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if err := restore(canceled, "again"); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled restore = %v, want context.Canceled", err)
	}
	if err := restore(t.Context(), "again"); err == nil || !strings.Contains(err.Error(), "delete the directory and restore again") {
		t.Errorf("restore over an interrupted one = %v, want the advice to delete the directory", err)
	}
	if _, err := Open(Config{Dir: "again", FS: fs, Clock: clock.Now}); !errors.Is(err, storage.ErrDamaged) {
		t.Errorf("Open after an interrupted restore = %v, want ErrDamaged", err)
	}
	// A Finish hook that fails also leaves the restore unfinished.
	var seen *Manifest
	_, err := Restore(t.Context(), RestoreConfig{From: "backup", Dir: "third", Clock: clock.Now, FS: fs, Finish: func(_ context.Context, s *Store, m *Manifest) error {
		seen = m
		return checkHasAcked(s, map[claim.Key]claim.Record{{Tenant: 1, Consumer: "c", EventID: "never"}: {}})
	}})
	if !errors.Is(err, errLost) || seen == nil {
		t.Errorf("Restore = %v, want the Finish hook's error", err)
	}
	if _, err := Open(Config{Dir: "third", FS: fs, Clock: clock.Now}); !errors.Is(err, storage.ErrDamaged) {
		t.Errorf("Open after a failed Finish = %v, want ErrDamaged", err)
	}
	if _, err := Restore(t.Context(), RestoreConfig{}); err == nil {
		t.Error("Restore accepted an empty config")
	}
}

func TestBackupFailsForExistingDirCanceledContextOrClosedStore(t *testing.T) {
	t.Parallel()
	clock, fs := storagetest.NewClock(epoch), crashdisk.New()
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
	if _, err := s.Backup(t.Context(), "store", 0); err == nil || !strings.Contains(err.Error(), "already exists") {
		t.Errorf("backup into the store's directory = %v, want an already exists error", err)
	}
	claimOne(t, s, "e", testRng())
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := s.Backup(canceled, "b1", 0); err == nil {
		t.Error("Backup with a canceled context succeeded")
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Backup(t.Context(), "b2", 0); !errors.Is(err, storage.ErrClosed) {
		t.Errorf("Backup of a closed store = %v, want ErrClosed", err)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func rewriteFile(t *testing.T, fs vfs.FS, path string, change func([]byte) []byte) {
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

func TestOpeningABackupNamesTheRestoreAndLeavesItUnchanged(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	fs, _ := diskWithBackup(t, clock)
	before, err := fs.List("backup")
	must(t, err)
	if _, err := Open(Config{Dir: "backup", FS: fs, Clock: clock.Now}); err == nil || !strings.Contains(err.Error(), "warifu restore from") {
		t.Errorf("Open = %v, want an error that names the restore command", err)
	}
	if after, err := fs.List("backup"); err != nil || len(after) != len(before) {
		t.Errorf("the backup has %v, %v, want %v", after, err, before)
	}
}

func TestRestoreKeepsProgressAndSteps(t *testing.T) {
	t.Parallel()
	clock, fs := storagetest.NewClock(epoch), crashdisk.New()
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
	rec := claimOne(t, s, "failed", testRng())
	step := &claim.StepChange{Reports: []claim.StepReport{{Name: "charge", Status: claim.StepFinished, Result: []byte("paid")}}, ResultBytesMax: 4}
	saved, err := s.Transition(t.Context(), []claim.Transition{{Kind: claim.SaveSteps, Key: rec.Key, Attempt: rec.AttemptID, Fence: rec.Fence, Steps: step}})
	must(t, err)
	rec = saved[0].Record
	save := claim.Save{Key: rec.Key, Attempt: rec.AttemptID, Fence: rec.Fence, GiveUp: true, Note: []byte("note")}
	_, swap := save.Rule(&rec, rec.GrantedAt)
	_, err = s.Replace(t.Context(), []claim.Swap{swap})
	must(t, err)
	_, err = s.Backup(t.Context(), "backup", 0)
	must(t, err)
	found, err := restoreAndOpen(t, fs, "backup", "again", clock).Get(t.Context(), []claim.Key{rec.Key})
	must(t, err)
	if got := found[0].Record.Standing(found[0].Now); !got.GivenUp || string(got.Note) != "note" {
		t.Errorf("restored progress = %+v, want it given up with its note", got)
	}
	if got, want := found[0].Record, step.Plan(); !bytes.Equal(got.Steps, want.Steps) || !bytes.Equal(got.StepResults, want.Results) {
		t.Errorf("restored steps %x with results %x, want %+v", got.Steps, got.StepResults, want)
	}
}
