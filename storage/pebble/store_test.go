package pebble

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/goleak"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
)

func TestMain(m *testing.M) {
	if os.Getenv(failedSyncEnv) != "" {
		failedSync()
		return
	}
	storagetest.SetChecks(storagetest.Share(8))
	goleak.VerifyTestMain(m)
}

// soak reports whether to run the long forms of the tests.
func soak() bool { return os.Getenv("WARIFU_SOAK") != "" }

// repetitions returns how often to repeat a random case.
func repetitions(ordinary, long int) int {
	if soak() {
		return long
	}
	return storagetest.Share(ordinary)
}

var epoch = time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)

// mustOpen opens a store and closes it with the test.
func mustOpen(t storagetest.T, cfg Config) *Store {
	t.Helper()
	if cfg.Dir == "" {
		cfg.Dir = "store"
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	cfg = withSmallBuffers(cfg)
	if cfg.Fatal == nil {
		cfg.Fatal = func(message string) { panic(message) }
	}
	s, err := Open(cfg)
	if err != nil {
		t.Fatalf("open: %v", err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil && !errors.Is(err, storage.ErrClosed) {
			t.Errorf("close: %v", err)
		}
	})
	return s
}

// withSmallBuffers makes a store cheap to open, because the tests open thousands.
func withSmallBuffers(cfg Config) Config {
	cfg.CacheBytes, cfg.LogSegmentBytes = 1<<20, 64<<10
	if cfg.MemTableBytes == 0 {
		cfg.MemTableBytes = 16 << 10
	}
	if cfg.FilterKeysMin == 0 {
		cfg.FilterKeysMin = 1 << 10
	}
	return cfg
}

func TestConformance(t *testing.T) {
	t.Parallel()
	for name, open := range map[string]storagetest.Opener{
		"Memory": func(t storagetest.T, clock *storagetest.Clock, grace time.Duration) storage.Store {
			return mustOpen(t, Config{FS: crashdisk.New(), Clock: clock.Now, SweepGrace: grace})
		},
		"Disk": func(t storagetest.T, clock *storagetest.Clock, grace time.Duration) storage.Store {
			return mustOpen(t, Config{Dir: t.TempDir(), Clock: clock.Now, SweepGrace: grace, hooks: hooks{inline: true}})
		},
		"NoFilter": func(t storagetest.T, clock *storagetest.Clock, grace time.Duration) storage.Store {
			return mustOpen(t, Config{FS: crashdisk.New(), Clock: clock.Now, SweepGrace: grace, NoFilter: true})
		},
		"TinyFilter": func(t storagetest.T, clock *storagetest.Clock, grace time.Duration) storage.Store {
			return mustOpen(t, Config{FS: crashdisk.New(), Clock: clock.Now, SweepGrace: grace, FilterKeysMin: 4, FilterBytesMax: 8})
		},
	} {
		if name != "Disk" && !soak() {
			continue // other tests cover memory, the filter and running without it
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			storagetest.Run(t, open)
		})
	}
}

func TestNewStoresUseTheEnginesNewestFormat(t *testing.T) {
	t.Parallel()
	if formatVersion != pebble.FormatNewest {
		t.Fatalf("the engine knows format %v and new stores are pinned to %v: decide, then raise the pin", pebble.FormatNewest, formatVersion)
	}
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: time.Now})
	if got := s.db.FormatMajorVersion(); got != formatVersion {
		t.Fatalf("store has format %v, want %v", got, formatVersion)
	}
}

func TestSecondOpenOfADirectoryIsRejected(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	mustOpen(t, Config{Dir: dir, Clock: time.Now})
	_, err := Open(Config{Dir: dir, Clock: time.Now})
	if err == nil {
		t.Fatal("a second store was opened on one directory")
	}
}

func TestConfigErrorsAreReportedTogether(t *testing.T) {
	t.Parallel()
	_, err := Open(Config{SweepGrace: -1})
	for _, want := range []string{"Dir is required", "Clock is required", "SweepGrace is negative"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %q does not contain %q", err, want)
		}
	}
}

func TestReadyReturnsErrClosedAfterClose(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: time.Now})
	if err := s.Ready(context.Background()); err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	if err := s.Ready(context.Background()); !errors.Is(err, storage.ErrClosed) {
		t.Fatalf("got %v, want ErrClosed", err)
	}
}

// The scripts also close and reopen the store.
func TestRandomHistoriesMatchTheReferenceModel(t *testing.T) {
	t.Parallel()
	backend := func(noFilter bool) storagetest.Backend {
		disks := map[storage.Store]vfs.FS{}
		open := func(t storagetest.T, fs vfs.FS, clock *storagetest.Clock, grace time.Duration) storage.Store {
			s := mustOpen(t, Config{FS: fs, Clock: clock.Now, SweepGrace: grace, NoFilter: noFilter})
			disks[s] = fs
			return s
		}
		return storagetest.Backend{
			FencesFloat: true, // a reopened store starts above its reserved token ceiling
			Open: func(t storagetest.T, clock *storagetest.Clock, grace time.Duration) storage.Store {
				return open(t, vfs.NewMem(), clock, grace)
			},
			Reopen: func(t storagetest.T, old storage.Store, clock *storagetest.Clock, grace time.Duration) storage.Store {
				if err := old.Close(); err != nil {
					t.Fatalf("close: %v", err)
				}
				s := open(t, disks[old], clock, grace)
				if err := s.(*Store).loadLeases(t.Context()); err != nil { // leaves the filter unloaded
					t.Fatalf("find the leases: %v", err)
				}
				return s
			},
		}
	}
	storagetest.Histories(t, map[string]storagetest.Backend{"filter": backend(false), "no filter": backend(true)})
}
