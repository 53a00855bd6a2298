package filelog

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/warifu/warifu/sdk/go/shared/filelog/disktest"
)

// A nil FS is the real file system. A missing parent may be a volume that is not mounted.
func TestOpenLocksItsDirectoryAndRequiresTheParent(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "log")
	inDir := func(c *Config) { c.Dir = dir }
	l := openLog(t, nil, inDir)
	if _, err := tryOpen(nil, inDir); !errors.Is(err, ErrLocked) {
		t.Errorf("second open: %v, want ErrLocked", err)
	}
	appendEach(t, l, 0, 60)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	requireRecords(t, openLog(t, nil, inDir), 0, 60)
	dir = filepath.Join(t.TempDir(), "not", "mounted")
	if _, err := tryOpen(nil, inDir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("open without a parent directory: %v, want ErrNotExist", err)
	}
}

func TestNewReportsEveryInvalidConfigField(t *testing.T) {
	t.Parallel()
	_, err := New(Config{SegmentBytes: 1})
	if err == nil {
		t.Fatal("New accepted an invalid config")
	}
	for _, want := range []string{"Dir", "Oldest", "Name", "SegmentBytes", "BatchRecordsMax", "BatchBytesMax"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%v lacks %s", err, want)
		}
	}
}

func TestAppendAcceptsOnlyBatchesWithinTheLimits(t *testing.T) {
	t.Parallel()
	l := openLog(t, disktest.New())
	for name, b := range map[string]Batch{
		"empty":    {},
		"too many": {Body: []byte{1}, Count: recordsMax + 1},
		"too long": {Body: make([]byte, batchMax+1), Count: 1},
	} {
		if _, err := l.Append(t.Context(), b); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: error = %v, want ErrInvalid", name, err)
		}
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := l.Append(canceled, newBatch(0, 1)); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled append: %v, want context.Canceled", err)
	}
	if err := l.Remove(1); !errors.Is(err, ErrInvalid) {
		t.Errorf("Remove beyond the end: %v, want ErrInvalid", err)
	}
	first, err := l.Append(t.Context(), Batch{Body: make([]byte, batchMax), Count: recordsMax, Oldest: 7})
	if err != nil || first != 1 {
		t.Fatalf("largest batch: Append = %d, %v; want cursor 1", first, err)
	}
	if first, err = l.Append(t.Context(), newBatch(3, 5)); err != nil || first != recordsMax+1 {
		t.Fatalf("next batch: Append = %d, %v; want cursor %d", first, err, recordsMax+1)
	}
	if s := l.Stats(); s.Oldest != 3 || s.Records != recordsMax+2 || s.Appended != s.Records {
		t.Errorf("stats = %+v, want oldest time 3 and %d records appended and held", s, recordsMax+2)
	}
}

// Opening passes each batch to Config.Oldest, which returns its time or rejects it. In
// these tests, a record's time is its number.
func TestOpenRestoresOldestTimeAndRejectsUnreadableBatch(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	l := openLog(t, fsys)
	appendEach(t, l, 5, 8)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if l = openLog(t, fsys); l.Stats().Oldest != 5 {
		t.Errorf("stats after a restart = %+v, want oldest time 5", l.Stats())
	}
	if _, err := l.Append(t.Context(), Batch{Body: []byte("short"), Count: 1}); err != nil {
		t.Fatal(err)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := tryOpen(fsys); !errors.Is(err, ErrDamaged) {
		t.Errorf("open with a batch that Oldest rejects: %v, want ErrDamaged", err)
	}
}
