package filelog

import (
	"errors"
	"syscall"
	"testing"

	"github.com/warifu/warifu/internal/filelog/disktest"
)

// front reads the oldest file and checks which records it holds.
func front(t *testing.T, l *Log, from, to int, ended bool) *Front {
	t.Helper()
	f, err := l.Front()
	if err != nil {
		t.Fatal(err)
	}
	if f == nil {
		t.Fatal("the log is empty")
	}
	// They were appended one by one.
	if len(f.Batches) != to-from || numbers(&f.Batches[0])[0].n != from || f.Ended != ended {
		t.Fatalf("%d records, ended %v; want %d from %d, ended %v", len(f.Batches), f.Ended, to-from, from, ended)
	}
	return f
}

// TestFront: a file that was ended keeps its records and its ID, over appends and
// restarts, until it is removed; no other file has that ID.
func TestFront(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	l := openOn(t, fsys)
	if f, err := l.Front(); f != nil || err != nil {
		t.Fatalf("an empty journal: %v, %v", f, err)
	}
	if err := l.End(); err != nil || l.Stats().Segments != 1 {
		t.Fatalf("ending an empty file made %d files: %v", l.Stats().Segments, err)
	}
	fill(t, l, 0, 3)
	first := front(t, l, 0, 3, false)
	if err := l.End(); err != nil {
		t.Fatal(err)
	}
	fill(t, l, 3, 5)
	if again := front(t, l, 0, 3, true); again.ID != first.ID {
		t.Error("another ID once it has ended")
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	l = openOn(t, fsys)
	again := front(t, l, 0, 3, true)
	if again.ID != first.ID {
		t.Error("another ID after a restart")
	}
	if err := l.Remove(again.Batches[2].Last()); err != nil {
		t.Fatal(err)
	}
	if next := front(t, l, 3, 5, false); next.ID == first.ID {
		t.Error("two files have one ID")
	}
	other := openOn(t, disktest.New())
	fill(t, other, 0, 3)
	if front(t, other, 0, 3, false).ID == first.ID {
		t.Error("the first files of two journals have one ID")
	}
}

// TestFrontFaults: a log that is not there, closed or without space says so.
func TestFrontFaults(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	l := openOn(t, fsys)
	fill(t, l, 0, 3)
	fsys.Inject(only("create", syscall.ENOSPC))
	if err := l.End(); !errors.Is(err, ErrFull) {
		t.Errorf("without space: %v", err)
	}
	front(t, l, 0, 3, false)
	fsys.Inject(nil)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := l.Front(); !errors.Is(err, ErrBroken) {
		t.Errorf("closed: %v", err)
	}
	if err := l.End(); !errors.Is(err, ErrBroken) {
		t.Errorf("closed: %v", err)
	}
}

// vanishing is a folder in which something happens before the next file is read.
type vanishing struct {
	*disktest.FS
	before func()
}

func (v *vanishing) ReadFile(path string) ([]byte, error) {
	if do := v.before; do != nil {
		v.before = nil
		do()
	}
	return v.FS.ReadFile(path)
}

// TestFrontVanishes: a file that is removed while it is read is none, and not one
// without records.
func TestFrontVanishes(t *testing.T) {
	t.Parallel()
	fsys := &vanishing{FS: disktest.New()}
	l := openOn(t, fsys)
	fill(t, l, 0, 3)
	last := front(t, l, 0, 3, false).Batches[2].Last()
	if err := l.End(); err != nil {
		t.Fatal(err)
	}
	fsys.before = func() {
		if err := l.Remove(last); err != nil {
			t.Error(err)
		}
	}
	if f, err := l.Front(); f != nil || err != nil {
		t.Errorf("%+v, %v", f, err)
	}
}
