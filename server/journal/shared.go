package journal

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/warifu/warifu/sdk/go/shared/filelog/disk"
)

// Servers on a database can share a root directory, even if their databases differ. The root holds
// the first journal, and its subdirectories 2, 3 and so on hold the others. A file in each names the
// store, because an entry's tenant ID means nothing in another one.

const (
	// DirsMax limits the journals under one root.
	DirsMax   = 1000
	storeFile = "STORE"
)

// ErrOtherStore means that a journal was written for another store.
var ErrOtherStore = errors.New("the journal belongs to another store")

// Acquire opens the first journal under cfg.Dir that no process uses, and that holds no entries for
// another store. It creates one if there is none. cfg.FS must be nil.
func Acquire(cfg Config, store string) (*Journal, error) {
	root := cfg.Dir
	for n := 1; n <= DirsMax; n++ {
		cfg.Dir = numberedDir(root, n)
		j, err := acquire(cfg, store)
		switch {
		case errors.Is(err, ErrOtherStore) && cfg.Logger != nil:
			cfg.Logger.Warn("a journal holds unprotected runs of another store; start that store's server or run 'warifu journal settle'", "dir", cfg.Dir)
		case !errors.Is(err, ErrOtherStore) && !errors.Is(err, ErrLocked):
			return j, err
		}
	}
	return nil, fmt.Errorf("journal: all %d journals in %s are in use or belong to other stores", DirsMax, root)
}

func acquire(cfg Config, store string) (*Journal, error) {
	j, err := New(cfg)
	if err != nil {
		if errors.Is(err, ErrDamaged) {
			err = cmp.Or(checkStore(cfg.Dir, store), err) // another store's damage must not stop this server
		}
		return nil, err
	}
	if j.Stats().Entries > 0 {
		err = checkStore(cfg.Dir, store)
	}
	if err == nil {
		err = writeStore(cfg.Dir, store)
	}
	if err != nil {
		return nil, errors.Join(err, j.Close())
	}
	return j, nil
}

// OpenFor is New for a journal that is to be reconciled with the given store. It returns
// ErrOtherStore if the journal names another one.
func OpenFor(cfg Config, store string) (*Journal, error) {
	if err := checkStore(cfg.Dir, store); err != nil { // without the lock, which its own servers need
		return nil, err
	}
	j, err := New(cfg)
	if err != nil {
		return nil, err
	}
	if err := checkStore(cfg.Dir, store); err != nil { // the owner may have changed before the lock
		return nil, errors.Join(err, j.Close())
	}
	return j, nil
}

// Unattended iterates over the store's journals under cfg.Dir that no process uses. Each is open
// only during its iteration. An error concerns one journal, and does not end the sequence.
func Unattended(cfg Config, store string) iter.Seq2[*Journal, error] {
	return func(yield func(*Journal, error) bool) {
		for _, dir := range Dirs(cfg.Dir) {
			one := cfg
			one.Dir = dir
			j, err := OpenFor(one, store)
			if errors.Is(err, ErrLocked) || errors.Is(err, ErrOtherStore) {
				continue
			}
			if !yield(j, err) {
				_ = j.Close() // the caller wants no further error
				return
			}
			if err := j.Close(); err != nil && !yield(nil, err) {
				return
			}
		}
	}
}

// Dirs returns the directories of the journals under root, starting with root itself. They can have
// gaps, because an operator moves a damaged journal aside.
func Dirs(root string) []string {
	dirs := []string{root}
	entries, _ := os.ReadDir(root) // opening the root reports the error
	for _, e := range entries {
		if n, err := strconv.Atoi(e.Name()); err == nil && n > 1 && n <= DirsMax && e.Name() == strconv.Itoa(n) && e.IsDir() {
			dirs = append(dirs, numberedDir(root, n))
		}
	}
	return dirs
}

func numberedDir(root string, n int) string {
	if n == 1 {
		return root
	}
	return filepath.Join(root, strconv.Itoa(n))
}

// checkStore accepts a journal that names no store, as those of the embedded store and of 0.2.0 do.
func checkStore(dir, store string) error {
	path := filepath.Join(dir, storeFile)
	text, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("journal: %w", err)
	case strings.TrimSuffix(string(text), "\n") != store:
		return fmt.Errorf("%w; if this store has replaced it, delete %s", ErrOtherStore, path)
	}
	return nil
}

// writeStore replaces the store's name atomically and durably. The caller holds the journal's lock.
func writeStore(dir, store string) error {
	path, text := filepath.Join(dir, storeFile), store+"\n"
	if old, err := os.ReadFile(path); err == nil && string(old) == text {
		return nil // a server must be able to start on a full disk
	}
	if err := disk.ReplaceFile(path, []byte(text)); err != nil {
		return fmt.Errorf("journal: record the store's name: %w", err)
	}
	return nil
}
