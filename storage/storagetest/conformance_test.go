package storagetest_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

func TestRunCasesPassesTheModelAndRemovesItsTempDirs(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	dirs := map[string]bool{}
	err := storagetest.RunCases(t.Context(), &out, func(t storagetest.T, clock *storagetest.Clock, grace time.Duration) storage.Store {
		dir := t.TempDir()
		dirs[dir] = true
		if err := os.WriteFile(filepath.Join(dir, "file"), nil, 0o600); err != nil {
			t.Fatalf("%v", err)
		}
		return storagetest.NewModel(clock.Now, grace)
	})
	if err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}
	cases := strings.Count(out.String(), "PASS ")
	if cases < 60 || strings.Contains(out.String(), "FAIL") || len(dirs) != cases {
		t.Errorf("%d cases passed on %d stores, want at least 60, one store each and no failure:\n%s", cases, len(dirs), &out)
	}
	for dir := range dirs {
		if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("Stat(%s) = %v, want the directory removed", dir, err)
		}
	}
}

// brokenStore is a faulty store: Get loses every second record, and List panics.
type brokenStore struct{ *storagetest.Model }

func (f brokenStore) Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error) {
	found, err := f.Model.Get(ctx, keys)
	for i := range found {
		if i%2 == 1 {
			found[i].Record = claim.Record{}
		}
	}
	return found, err
}

func (brokenStore) List(context.Context, storage.List) (storage.Page, error) { panic("cannot list") }

func TestRunCasesReportsFailuresPanicsAndExceptions(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	err := storagetest.RunCases(t.Context(), &out, func(_ storagetest.T, clock *storagetest.Clock, grace time.Duration) storage.Store {
		return brokenStore{storagetest.NewModel(clock.Now, grace)}
	}, storagetest.Except("scan/empty", "this store cannot be empty"))
	if !errors.Is(err, storagetest.ErrFailed) {
		t.Errorf("error %v, want %v", err, storagetest.ErrFailed)
	}
	for _, want := range []string{
		"PASS insert/fresh\n", "FAIL keys/odd-ones-are-all-different\n",
		"FAIL list/empty\n", "panic: cannot list", "EXCEPT scan/empty: this store cannot be empty\n",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is not in\n%s", want, &out)
		}
	}
}

func TestRunCasesStopsWhenItsContextIsCanceled(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	opened := 0
	err := storagetest.RunCases(ctx, &bytes.Buffer{}, func(_ storagetest.T, clock *storagetest.Clock, grace time.Duration) storage.Store {
		opened++
		cancel()
		return storagetest.NewModel(clock.Now, grace)
	})
	if !errors.Is(err, context.Canceled) || opened != 1 {
		t.Errorf("error %v after %d cases, want context.Canceled after 1", err, opened)
	}
}

func TestExceptionsMustNameACaseAndAReason(t *testing.T) {
	t.Parallel()
	for _, opt := range []storagetest.Option{
		storagetest.Except("no/such-case", "a reason"), storagetest.Except("scan/empty", ""),
	} {
		err := storagetest.RunCases(t.Context(), &bytes.Buffer{}, openModel, opt)
		if err == nil || errors.Is(err, storagetest.ErrFailed) {
			t.Errorf("error %v, want the exception rejected before any case runs", err)
		}
	}
}
