package filelog

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/warifu/warifu/internal/filelog/disktest"
)

// TestLock: on the real file system, one process has one directory, in one that
// is there.
func TestLock(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "log")
	disk := func(c *Config) { c.Dir = dir }
	l := openOn(t, nil, disk)
	if _, err := tryOpen(nil, disk); !errors.Is(err, ErrLocked) {
		t.Errorf("a second one: %v", err)
	}
	fill(t, l, 0, 60)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	wantNumbers(t, openOn(t, nil, disk), 0, 60)
	dir = filepath.Join(t.TempDir(), "not", "mounted")
	if _, err := tryOpen(nil, disk); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("without a parent: %v", err)
	}
}

// TestConfig: all faults at once.
func TestConfig(t *testing.T) {
	t.Parallel()
	_, err := New(Config{SegmentBytes: 1})
	if err == nil {
		t.Fatal("taken")
	}
	for _, want := range []string{"Dir", "Oldest", "Name", "SegmentBytes", "BatchRecordsMax", "BatchBytesMax"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%v lacks %s", err, want)
		}
	}
}

// TestLimits: a batch at the limits is written, and one beyond them is not; nor
// is one whose caller has gone.
func TestLimits(t *testing.T) {
	t.Parallel()
	l := openOn(t, disktest.New())
	for name, b := range map[string]Batch{
		"none":     {},
		"too many": {Body: []byte{1}, Count: recordsMax + 1},
		"too long": {Body: make([]byte, batchMax+1), Count: 1},
	} {
		if _, err := l.Append(t.Context(), b); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := l.Append(ended, batch(0, 1)); !errors.Is(err, context.Canceled) {
		t.Errorf("ended: %v", err)
	}
	if err := l.Remove(1); !errors.Is(err, ErrInvalid) {
		t.Errorf("remove what is not there: %v", err)
	}
	first, err := l.Append(t.Context(), Batch{Body: make([]byte, batchMax), Count: recordsMax, Oldest: 7})
	if err != nil || first != 1 {
		t.Fatalf("the largest: %d, %v", first, err)
	}
	if first, err = l.Append(t.Context(), batch(3, 5)); err != nil || first != recordsMax+1 {
		t.Fatalf("behind it: %d, %v", first, err)
	}
	if s := l.Stats(); s.Oldest != 3 || s.Records != recordsMax+2 || s.Appended != s.Records {
		t.Errorf("stats %+v", s)
	}
}

// TestRefusedAtStart: a batch that its owner cannot read is damage, and the
// oldest times are known again after a restart.
func TestRefusedAtStart(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	l := openOn(t, fsys)
	fill(t, l, 5, 8)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if l = openOn(t, fsys); l.Stats().Oldest != 5 {
		t.Errorf("stats %+v", l.Stats())
	}
	if _, err := l.Append(t.Context(), Batch{Body: []byte("short"), Count: 1}); err != nil {
		t.Fatal(err)
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := tryOpen(fsys); !errors.Is(err, ErrDamaged) {
		t.Errorf("%v", err)
	}
}
