package pebble

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
)

// The manifest's checksums match the corrupt table, as if the corruption predated the backup.
func TestBackupOfACorruptTableIsRejected(t *testing.T) {
	t.Parallel()
	clock, fs := storagetest.NewClock(epoch), crashdisk.New()
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now, hooks: smallBlocks})
	must(t, runWorkload(s, []*ackedRecords{newAckedRecords()}, testRng(), "w", turnsOf(20)))
	_, err := s.Backup(t.Context(), "sound", 0)
	must(t, err)
	m, records, err := VerifyBackup(t.Context(), fs, "sound")
	if err != nil || records == 0 {
		t.Fatalf("VerifyBackup of the intact backup = %d records, %v; want some records", records, err)
	}
	tables := 0
	for _, f := range m.Files {
		if !strings.HasSuffix(f.Name, ".sst") {
			continue
		}
		tables++
		t.Run(f.Name, func(t *testing.T) {
			t.Parallel()
			clone := fs.CrashClone(vfs.CrashCloneCfg{})
			rewriteFile(t, clone, "sound/db/"+f.Name, func(b []byte) []byte { b[len(b)/3] ^= 4; return b })
			manifest := *m // recompute the checksums over the corrupt file
			files, err := checksumFiles(t.Context(), clone, "sound/db", 0)
			must(t, err)
			manifest.Files = files
			manifest.Sum = manifest.sum()
			must(t, writeManifest(clone, "sound", &manifest))
			if _, _, err := VerifyBackup(t.Context(), clone, "sound"); !errors.Is(err, ErrBackup) {
				t.Errorf("VerifyBackup = %v, want ErrBackup", err)
			}
			if _, err := Restore(t.Context(), RestoreConfig{From: "sound", Dir: "again", Clock: clock.Now, FS: clone}); !errors.Is(err, ErrBackup) {
				t.Errorf("Restore = %v, want ErrBackup", err)
			}
			if _, err := Open(Config{Dir: "again", FS: clone, Clock: clock.Now}); err == nil {
				t.Error("Open succeeded after the failed restore")
			}
		})
	}
	if tables == 0 {
		t.Error("the backup has no table to corrupt")
	}
}

// All files match their checksums, so only reading the records reveals the loss.
func TestBackupWithAMissingResultBodyIsRejected(t *testing.T) {
	t.Parallel()
	clock, fs := storagetest.NewClock(epoch), crashdisk.New()
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
	key, value := recordWithMissingBody(t, s)
	must(t, s.db.Set(key, value, pebble.NoSync))
	must(t, s.db.Flush())
	_, err := s.Backup(t.Context(), "backup", 0)
	must(t, err)
	if _, _, err := VerifyBackup(t.Context(), fs, "backup"); !errors.Is(err, ErrBackup) {
		t.Errorf("VerifyBackup = %v, want ErrBackup", err)
	}
	if _, err := Restore(t.Context(), RestoreConfig{From: "backup", Dir: "again", Clock: clock.Now, FS: fs}); !errors.Is(err, ErrBackup) {
		t.Errorf("Restore = %v, want ErrBackup", err)
	}
}

// recordWithMissingBody encodes a record that refers to an out-of-line result body that does not exist.
func recordWithMissingBody(t *testing.T, s *Store) (key, value []byte) {
	t.Helper()
	rec := claimOne(t, s, "e", testRng())
	rec.Key.EventID = "without its result"
	rec.State, rec.Completion = claim.Completed, &claim.Completion{Outcome: claim.Succeeded}
	return appendRecordKey(nil, &rec.Key), appendRecord(nil, &rec, true)
}

func TestVerifyBackupChangesNoFile(t *testing.T) {
	t.Parallel()
	fs, _ := diskWithBackup(t, storagetest.NewClock(epoch))
	readAll := func() (all []string) {
		for _, name := range listFiles(t, fs, "backup") {
			data, err := readFile(fs, name)
			must(t, err)
			all = append(all, fmt.Sprintf("%s %x", name, data))
		}
		slices.Sort(all)
		return all
	}
	before := readAll()
	for range 2 {
		if _, n, err := VerifyBackup(t.Context(), fs, "backup"); err != nil || n != 50 {
			t.Fatalf("VerifyBackup = %d records, %v; want 50", n, err)
		}
	}
	if !slices.Equal(before, readAll()) {
		t.Error("VerifyBackup changed the backup's files")
	}
}

func TestVerifyEntryValidatesEveryKindOfKey(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	s := mustOpen(t, Config{FS: crashdisk.New(), Clock: clock.Now})
	rec := claimOne(t, s, "e", testRng())
	key := appendRecordKey(nil, &rec.Key)
	value := appendRecord(nil, &rec, false)
	_, without := recordWithMissingBody(t, s)
	for name, row := range map[string]struct {
		key, value []byte
		ok         bool
	}{
		"a record":                               {key, value, true},
		"half a record":                          {key, value[:len(value)-1], false},
		"a record without a key":                 {key[:5], value, false},
		"a record without its body":              {key, without, false},
		"an out-of-line result body":             {appendBodyKey(nil, key), []byte("any"), true},
		"an expiry index entry":                  {expiryKey(1, 1, 0), appendToExpiryEntry(nil, nil, key), true},
		"a truncated expiry index entry":         {expiryKey(1, 1, 0), []byte{9}, false},
		"a registry value":                       {registryKey(tagState, 0), withChecksum(registryKey(tagState, 0), []byte("x")), true},
		"a registry value with a wrong checksum": {registryKey(tagState, 0), []byte("xxxxxxxx"), false},
		"an unknown prefix":                      {[]byte("?"), nil, false},
	} {
		if err := s.verifyEntry(row.key, row.value); (err == nil) != row.ok {
			t.Errorf("%s: verifyEntry = %v, want valid: %v", name, err, row.ok)
		}
	}
}
