package pebble

import (
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
)

func TestRegistryConformance(t *testing.T) {
	t.Parallel()
	t.Run("memory, crashed", func(t *testing.T) {
		t.Parallel()
		storagetest.RunRegistry(t, func(t storagetest.T, clock *storagetest.Clock) storagetest.RegistryHandle {
			fs := crashdisk.New()
			s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
			return storagetest.RegistryHandle{Registry: s.Registry(), Reopen: func(t storagetest.T) registry.Registry {
				fs = fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 0, RNG: testRng()})
				return mustOpen(t, Config{FS: fs, Clock: clock.Now}).Registry()
			}}
		})
	})
	t.Run("disk, closed", func(t *testing.T) {
		t.Parallel()
		storagetest.RunRegistry(t, func(t storagetest.T, clock *storagetest.Clock) storagetest.RegistryHandle {
			cfg := Config{Dir: t.TempDir(), Clock: clock.Now}
			s := mustOpen(t, cfg)
			return storagetest.RegistryHandle{Registry: s.Registry(), Reopen: func(t storagetest.T) registry.Registry {
				if err := s.Close(); err != nil {
					t.Fatalf("close: %v", err)
				}
				s = mustOpen(t, cfg)
				return s.Registry()
			}}
		})
	})
}

// A note is a registry entry with a TTL.
func TestEachPutNoteDeletesABoundedNumberOfExpiredNotes(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC))
	s := mustOpen(t, Config{FS: crashdisk.New(), Clock: clock.Now})
	r := registryStore{s}
	const perCall = registry.NotesSwept
	for i := range 2 * perCall {
		for name, ttl := range map[string]time.Duration{"long": time.Hour, "short": time.Minute} {
			if err := r.PutNote(t.Context(), fmt.Sprintf("%s/%d", name, i), nil, ttl); err != nil {
				t.Fatal(err)
			}
		}
	}
	countShort := func() (n int) {
		if err := r.eachNote(t.Context(), "short/", func([]byte, *registry.Note) bool { n++; return true }); err != nil {
			t.Fatal(err)
		}
		return n
	}
	clock.Advance(time.Minute)
	for range 4 + 1 { // 4 calls cover all notes, and the first may start anywhere
		before := countShort()
		if err := r.PutNote(t.Context(), "long/0", nil, time.Hour); err != nil {
			t.Fatal(err)
		}
		if swept := before - countShort(); swept > perCall {
			t.Errorf("one call deleted %d notes, want at most NotesSwept", swept)
		}
	}
	if n := countShort(); n != 0 {
		t.Errorf("%d expired notes are left, want 0", n)
	}
}
