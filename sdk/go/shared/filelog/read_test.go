package filelog

import (
	"errors"
	"syscall"
	"testing"

	"github.com/warifu/warifu/sdk/go/shared/filelog/disktest"
)

// The log is a sequence of files. Front returns the oldest, and End closes the newest to appends.

// requireFront reads the oldest file. It checks that the file holds records from..to-1,
// and whether End has closed it.
func requireFront(t *testing.T, l *Log, from, to int, ended bool) *Front {
	t.Helper()
	f, err := l.Front()
	if err != nil {
		t.Fatal(err)
	}
	if f == nil {
		t.Fatal("the log is empty")
	}
	// They were appended one by one.
	if len(f.Batches) != to-from || decodeRecords(&f.Batches[0])[0].n != from || f.Ended != ended {
		t.Fatalf("%d records, ended %v; want %d from %d, ended %v", len(f.Batches), f.Ended, to-from, from, ended)
	}
	return f
}

func TestFrontFileKeepsItsRecordsAndUniqueIDUntilRemoved(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	l := openLog(t, fsys)
	if f, err := l.Front(); f != nil || err != nil {
		t.Fatalf("Front of an empty log = %v, %v; want nil, nil", f, err)
	}
	if err := l.End(); err != nil || l.Stats().Segments != 1 {
		t.Fatalf("End on an empty file: %d files, error %v; want 1 and none", l.Stats().Segments, err)
	}
	appendEach(t, l, 0, 3)
	first := requireFront(t, l, 0, 3, false)
	if err := l.End(); err != nil {
		t.Fatal(err)
	}
	appendEach(t, l, 3, 5)
	if again := requireFront(t, l, 0, 3, true); again.ID != first.ID {
		t.Error("the file's ID changed after End")
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	l = openLog(t, fsys)
	again := requireFront(t, l, 0, 3, true)
	if again.ID != first.ID {
		t.Error("the file's ID changed after a restart")
	}
	if err := l.Remove(again.Batches[2].Last()); err != nil {
		t.Fatal(err)
	}
	if next := requireFront(t, l, 3, 5, false); next.ID == first.ID {
		t.Error("two files have the same ID")
	}
	other := openLog(t, disktest.New())
	appendEach(t, other, 0, 3)
	if requireFront(t, other, 0, 3, false).ID == first.ID {
		t.Error("the first files of two logs have the same ID")
	}
}

func TestEndAndFrontReportAFullDiskOrClosedLog(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	l := openLog(t, fsys)
	appendEach(t, l, 0, 3)
	fsys.Inject(failOp("create", syscall.ENOSPC))
	if err := l.End(); !errors.Is(err, ErrFull) {
		t.Errorf("End on a full disk = %v, want ErrFull", err)
	}
	requireFront(t, l, 0, 3, false)
	fsys.Inject(nil)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := l.Front(); !errors.Is(err, ErrBroken) {
		t.Errorf("Front after Close = %v, want ErrBroken", err)
	}
	if err := l.End(); !errors.Is(err, ErrBroken) {
		t.Errorf("End after Close = %v, want ErrBroken", err)
	}
}

// beforeReadFS calls a hook once, before the next file is read.
type beforeReadFS struct {
	*disktest.FS
	before func()
}

func (v *beforeReadFS) ReadFile(path string) ([]byte, error) {
	if do := v.before; do != nil {
		v.before = nil
		do()
	}
	return v.FS.ReadFile(path)
}

// Front must report no file, and not a file without records.
func TestFrontIsNilIfItsFileIsRemovedDuringTheRead(t *testing.T) {
	t.Parallel()
	fsys := &beforeReadFS{FS: disktest.New()}
	l := openLog(t, fsys)
	appendEach(t, l, 0, 3)
	last := requireFront(t, l, 0, 3, false).Batches[2].Last()
	if err := l.End(); err != nil {
		t.Fatal(err)
	}
	fsys.before = func() {
		if err := l.Remove(last); err != nil {
			t.Error(err)
		}
	}
	if f, err := l.Front(); f != nil || err != nil {
		t.Errorf("Front = %+v, %v; want nil, nil", f, err)
	}
}
