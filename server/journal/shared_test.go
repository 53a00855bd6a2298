package journal

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func mustAcquire(t *testing.T, root, store string) *Journal {
	t.Helper()
	j, err := Acquire(Config{Dir: root, Clock: clock}, store)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = j.Close() })
	return j
}

// leave writes an entry, and closes the journal as a stopped server would.
func leave(t *testing.T, j *Journal) {
	t.Helper()
	if err := errors.Join(j.Append(t.Context(), entries(0, 1)), j.Close()); err != nil {
		t.Fatal(err)
	}
}

func unattendedDirs(t *testing.T, root, store string) (dirs []string) {
	t.Helper()
	for j, err := range Unattended(Config{Dir: root, Clock: clock}, store) {
		if err != nil {
			t.Fatal(err)
		}
		dirs = append(dirs, j.Dir())
	}
	return dirs
}

func TestServersOfOneStoreShareARoot(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	first, second := mustAcquire(t, root, "a"), mustAcquire(t, root, "a")
	if first.Dir() != root || second.Dir() != filepath.Join(root, "2") || unattendedDirs(t, root, "a") != nil {
		t.Fatalf("journals are in %s and %s, want the root and its subdirectory 2, both in use", first.Dir(), second.Dir())
	}
	leave(t, second)
	if got := unattendedDirs(t, root, "a"); !slices.Equal(got, []string{second.Dir()}) {
		t.Errorf("unattended = %v, want the stopped server's journal", got)
	}
	if n := mustAcquire(t, root, "a").Stats().Entries; n != 1 {
		t.Errorf("a restarted server finds %d entries, want 1", n)
	}
}

func TestEntriesNeverReachAnotherStore(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	leave(t, mustAcquire(t, root, "a"))
	other := mustAcquire(t, root, "b")
	if other.Stats().Entries != 0 || unattendedDirs(t, root, "b") != nil {
		t.Errorf("store b got %s or %v, want no journal of store a", other.Dir(), unattendedDirs(t, root, "b"))
	}
	if _, err := OpenFor(Config{Dir: root, Clock: clock}, "b"); !errors.Is(err, ErrOtherStore) {
		t.Errorf("OpenFor = %v, want ErrOtherStore", err)
	}
	if err := other.Close(); err != nil {
		t.Fatal(err)
	}
	if third := mustAcquire(t, root, "c"); third.Dir() != other.Dir() {
		t.Errorf("store c got %s, want the empty journal %s", third.Dir(), other.Dir())
	}
}

func TestDamageStopsOnlyTheJournalsOwnServers(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	leave(t, mustAcquire(t, root, "a"))
	if err := os.WriteFile(filepath.Join(root, "stray.journal"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Acquire(Config{Dir: root, Clock: clock}, "a"); !errors.Is(err, ErrDamaged) {
		t.Errorf("Acquire = %v, want ErrDamaged", err)
	}
	mustAcquire(t, root, "b")
}

func TestJournalThatNamesNoStoreIsAdopted(t *testing.T) {
	t.Parallel()
	root := t.TempDir()
	j, err := New(Config{Dir: root, Clock: clock})
	if err != nil {
		t.Fatal(err)
	}
	leave(t, j)
	if n := mustAcquire(t, root, "a").Stats().Entries; n != 1 {
		t.Errorf("the server finds %d entries, want 1", n)
	}
}
