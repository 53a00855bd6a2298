package pebble

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/warifu/warifu/storage"
)

// closedStore returns the configuration of a store that has run and stopped.
func closedStore(t *testing.T) Config {
	t.Helper()
	cfg := withSmallBuffers(Config{Dir: "store", FS: vfs.NewMem(), Clock: func() time.Time { return epoch }})
	if err := mustOpen(t, cfg).Close(); err != nil {
		t.Fatal(err)
	}
	return cfg
}

// storeFiles lists the log segments, the identity file and the engine's files.
func storeFiles(cfg Config) (paths []string) {
	for _, dir := range []string{cfg.Dir, cfg.Dir + "/db"} {
		names, _ := cfg.FS.List(dir) // a missing directory has no files
		for _, name := range names {
			if name != "db" && name != "LOCK" {
				paths = append(paths, dir+"/"+name)
			}
		}
	}
	slices.Sort(paths)
	return paths
}

func TestUsedStoreWithoutIdentityFileIsNotRecreated(t *testing.T) {
	t.Parallel()
	for _, lost := range []string{"db/marker.manifest", "db/", walPrefix} {
		cfg := closedStore(t)
		for _, path := range storeFiles(cfg) {
			if path == "store/"+identityName || strings.HasPrefix(path, "store/"+lost) {
				if err := cfg.FS.Remove(path); err != nil {
					t.Fatal(err)
				}
			}
		}
		before := storeFiles(cfg)
		if err := openAndClose(cfg); !errors.Is(err, storage.ErrDamaged) {
			t.Errorf("without %s*: got %v, want ErrDamaged", lost, err)
		}
		if after := storeFiles(cfg); !slices.Equal(before, after) {
			t.Errorf("without %s*: the files changed from %q to %q", lost, before, after)
		}
	}
}

func TestRestoreKilledWhileWritingItsMarkerDoesNotOpen(t *testing.T) {
	t.Parallel()
	cfg := withSmallBuffers(Config{Dir: "store", FS: vfs.NewMem(), Clock: func() time.Time { return epoch }})
	if err := errors.Join(makeDir(cfg.FS, cfg.Dir), writeFileAtomic(cfg.FS, cfg.Dir, restoringName+".tmp", nil)); err != nil {
		t.Fatal(err)
	}
	if err := openAndClose(cfg); !errors.Is(err, storage.ErrDamaged) {
		t.Errorf("got %v, want ErrDamaged", err)
	}
}

func TestSystemErrorOnOpenIsNotReportedAsCorruption(t *testing.T) {
	t.Parallel()
	for _, file := range []string{"MANIFEST", walPrefix} {
		cfg := closedStore(t)
		failing := cfg
		failing.FS = errorfs.Wrap(cfg.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if op.Kind == errorfs.OpOpen && strings.Contains(op.Path, file) {
				return fmt.Errorf("open %s: %w", op.Path, syscall.EMFILE)
			}
			return nil
		}))
		if err := openAndClose(failing); !errors.Is(err, syscall.EMFILE) || errors.Is(err, storage.ErrDamaged) {
			t.Errorf("%s: got %v, want only EMFILE", file, err)
		}
		if err := openAndClose(cfg); err != nil {
			t.Errorf("%s: after the error: %v", file, err)
		}
	}
}

func openAndClose(cfg Config) error {
	s, err := Open(cfg)
	if err != nil {
		return err
	}
	return s.Close()
}
