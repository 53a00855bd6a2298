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

// TestDamagedBeforeTheBackup: a backup of a store whose tables were damaged before is as it
// was written, and no store is made of it all the same.
func TestDamagedBeforeTheBackup(t *testing.T) {
	t.Parallel()
	clock, fs := storagetest.NewClock(epoch), crashdisk.New()
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now, hooks: smallBlocks})
	must(t, work(s, []*ledger{newLedger()}, testRng(), "w", turnsOf(20)))
	_, err := s.Backup(t.Context(), "sound", 0)
	must(t, err)
	m, records, err := VerifyBackup(t.Context(), fs, "sound")
	if err != nil || records == 0 {
		t.Fatal(records, err)
	}
	spoilt := 0
	for _, f := range m.Files {
		if !strings.HasSuffix(f.Name, ".sst") {
			continue
		}
		spoilt++
		t.Run(f.Name, func(t *testing.T) {
			t.Parallel()
			left := fs.CrashClone(vfs.CrashCloneCfg{})
			rewrite(t, left, "sound/db/"+f.Name, func(b []byte) []byte { b[len(b)/3] ^= 4; return b })
			again := *m // the sums are of what is there
			files, err := checksumFiles(t.Context(), left, "sound/db", 0)
			must(t, err)
			again.Files = files
			again.Sum = again.sum()
			must(t, writeManifest(left, "sound", &again))
			if _, _, err := VerifyBackup(t.Context(), left, "sound"); !errors.Is(err, ErrBackup) {
				t.Errorf("looked at: %v", err)
			}
			if _, err := Restore(t.Context(), RestoreConfig{From: "sound", Dir: "again", Clock: clock.Now, FS: left}); !errors.Is(err, ErrBackup) {
				t.Errorf("restored: %v", err)
			}
			if _, err := Open(Config{Dir: "again", FS: left, Clock: clock.Now}); err == nil {
				t.Error("and the store is opened")
			}
		})
	}
	if spoilt == 0 {
		t.Error("there is no table")
	}
}

// TestBackupWithoutAResult: what is missing in files that are as they were written is found
// before there is a store.
func TestBackupWithoutAResult(t *testing.T) {
	t.Parallel()
	clock, fs := storagetest.NewClock(epoch), crashdisk.New()
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
	key, value := withoutItsBody(t, s)
	must(t, s.db.Set(key, value, pebble.NoSync))
	must(t, s.db.Flush())
	_, err := s.Backup(t.Context(), "backup", 0)
	must(t, err)
	if _, _, err := VerifyBackup(t.Context(), fs, "backup"); !errors.Is(err, ErrBackup) {
		t.Errorf("looked at: %v", err)
	}
	if _, err := Restore(t.Context(), RestoreConfig{From: "backup", Dir: "again", Clock: clock.Now, FS: fs}); !errors.Is(err, ErrBackup) {
		t.Errorf("restored: %v", err)
	}
}

// withoutItsBody is a record whose body is to be stored aside, and is not.
func withoutItsBody(t *testing.T, s *Store) (key, value []byte) {
	t.Helper()
	rec := claimOne(t, s, "e", testRng())
	rec.Key.EventID = "without its result"
	rec.State, rec.Completion = claim.Completed, &claim.Completion{Outcome: claim.Succeeded}
	return appendRecordKey(nil, &rec.Key), appendRecord(nil, &rec, true)
}

// TestVerifyLeavesItAlone: looking at a backup changes nothing of it.
func TestVerifyLeavesItAlone(t *testing.T) {
	t.Parallel()
	fs, _ := backedUp(t, storagetest.NewClock(epoch))
	look := func() (all []string) {
		for _, name := range listFiles(t, fs, "backup") {
			data, err := readFile(fs, name)
			must(t, err)
			all = append(all, fmt.Sprintf("%s %x", name, data))
		}
		slices.Sort(all)
		return all
	}
	before := look()
	for range 2 {
		if _, n, err := VerifyBackup(t.Context(), fs, "backup"); err != nil || n != 50 {
			t.Fatal(n, err)
		}
	}
	if !slices.Equal(before, look()) {
		t.Error("it is not as it was")
	}
}

// TestWhatCannotBeRead: every kind of key is looked at.
func TestWhatCannotBeRead(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	s := mustOpen(t, Config{FS: crashdisk.New(), Clock: clock.Now})
	rec := claimOne(t, s, "e", testRng())
	key := appendRecordKey(nil, &rec.Key)
	value := appendRecord(nil, &rec, false)
	_, without := withoutItsBody(t, s)
	for name, row := range map[string]struct {
		key, value []byte
		ok         bool
	}{
		"a record":                  {key, value, true},
		"half a record":             {key, value[:len(value)-1], false},
		"a record without a key":    {key[:5], value, false},
		"a record without its body": {key, without, false},
		"a body":                    {appendBodyKey(nil, key), []byte("any"), true},
		"an index":                  {expiryKey(1, 1, 0), appendToExpiryEntry(nil, nil, key), true},
		"half an index":             {expiryKey(1, 1, 0), []byte{9}, false},
		"the registry":              {registryKey(tagState, 0), withChecksum(registryKey(tagState, 0), []byte("x")), true},
		"the registry, spoilt":      {registryKey(tagState, 0), []byte("xxxxxxxx"), false},
		"what is not ours":          {[]byte("?"), nil, false},
	} {
		if err := s.verifyEntry(row.key, row.value); (err == nil) != row.ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}
