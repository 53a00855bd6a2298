package filelog

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/warifu/warifu/internal/filelog/disktest"
	"github.com/warifu/warifu/internal/poll"
)

func newerVersion(b []byte) []byte {
	b = slices.Clone(b)
	binary.LittleEndian.PutUint32(b[8:], formatVersion+1)
	binary.LittleEndian.PutUint32(b[4:], crc32.Checksum(b[8:headerBytes], castagnoli))
	return b
}

// only fails one kind of operation.
func only(op string, err error) func(string, string) error {
	return func(got, _ string) error {
		if got == op {
			return err
		}
		return nil
	}
}

// gather makes n appends wait behind one sync that is under way, so that they
// come in one group. They are records 100 and up; the first one is written
// alone.
func gather(t *testing.T, l *Log, fsys *disktest.FS, n int) {
	t.Helper()
	syncing, proceed := make(chan struct{}), make(chan struct{})
	var once sync.Once
	fsys.Inject(func(op, _ string) error {
		if op == "sync" {
			once.Do(func() { close(syncing); <-proceed })
		}
		return nil
	})
	var callers sync.WaitGroup
	firsts := make([]Cursor, n)
	add := func(i int) {
		callers.Go(func() {
			var err error
			if firsts[i], err = l.Append(context.Background(), batch(100+i, 101+i)); err != nil {
				t.Error(err)
			}
		})
	}
	add(0)
	<-syncing
	for i := 1; i < n; i++ {
		add(i)
	}
	poll.Eventually(t, "the appends to queue", func() bool { return l.queued() == n-1 })
	close(proceed)
	callers.Wait()
	fsys.Inject(nil)
	for _, r := range all(t, l, 0) {
		if firsts[r.n-100] != r.cursor {
			t.Errorf("record %d is at %d, and its caller has %d", r.n, r.cursor, firsts[r.n-100])
		}
	}
}

// queued returns how many appends wait for the disk.
func (l *Log) queued() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.mu.queue)
}

// TestGroup: what comes while the disk works is written at once, with one sync.
func TestGroup(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	l := openOn(t, fsys, func(c *Config) { c.SegmentBytes = 1 << 20 })
	gather(t, l, fsys, 20)
	if s := l.Stats(); s.Groups != 2 || s.Records != 20 {
		t.Errorf("%d groups of %d records, want 2 of 20", s.Groups, s.Records)
	}
}

// TestSyncFails: nothing is acknowledged any more, although later syncs would
// succeed; what was acknowledged is read, and a restart gives a log whose
// pages are really on disk.
func TestSyncFails(t *testing.T) {
	t.Parallel()
	for _, cause := range []error{syscall.EIO, syscall.ENOSPC} {
		fsys, log := disktest.New(), &logged{}
		l := openOn(t, fsys, log.config)
		fill(t, l, 0, 3)
		fsys.Inject(only("sync", cause))
		if err := add(t, l, 3, 4); !errors.Is(err, ErrBroken) || !errors.Is(err, cause) {
			t.Fatalf("append: %v", err)
		}
		fsys.Inject(nil)
		if err := add(t, l, 4, 5); !errors.Is(err, ErrBroken) {
			t.Errorf("append after it: %v", err)
		}
		if err := l.Remove(1); !errors.Is(err, ErrBroken) {
			t.Errorf("remove: %v", err)
		}
		if s := l.Stats(); !s.Broken || s.Failed != 2 || s.Records != 3 {
			t.Errorf("stats %+v", s)
		}
		if n := strings.Count(log.String(), "level=ERROR"); n != 1 {
			t.Errorf("%d lines, want 1: %s", n, log.String())
		}
		wantNumbers(t, l, 0, 3)
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		l = openOn(t, fsys)
		held := all(t, l, 0) // record 3 looks written, and may be kept
		fill(t, l, 10, 11)
		for seed := range uint64(20) {
			again := openOn(t, fsys.Crash(rand.New(rand.NewPCG(seed, 1))))
			if got := all(t, again, 0); len(got) != len(held)+1 {
				t.Errorf("seed %d: %d records, want %d", seed, len(got), len(held)+1)
			}
		}
	}
}

// TestDiskFull: without space appends are refused, leave nothing behind, and
// succeed again when there is space.
func TestDiskFull(t *testing.T) {
	t.Parallel()
	for _, op := range []string{"write", "create"} {
		fsys, log := disktest.New(), &logged{}
		l := openOn(t, fsys, log.config)
		fill(t, l, 0, 3)
		before := fsys.Image()
		fsys.Inject(only(op, syscall.ENOSPC))
		held := 3
		var err error
		for err == nil && held < 1000 { // a file that is begun needs space too
			if err = add(t, l, held, held+1); err == nil {
				held++
			}
		}
		if !errors.Is(err, ErrFull) || (op == "write") != (held == 3) {
			t.Fatalf("%s: after %d records: %v", op, held, err)
		}
		if err := add(t, l, held, held+1); !errors.Is(err, ErrFull) {
			t.Fatalf("%s: again: %v", op, err)
		}
		if op == "write" && !slices.Equal(fsys.Image()[segmentName(1)], before[segmentName(1)]) {
			t.Error("a refused append left something behind")
		}
		if s := l.Stats(); s.Broken || s.Full != 2 || strings.Count(log.String(), "is full") != 1 {
			t.Errorf("%s: %+v, %s", op, s, log.String())
		}
		fsys.Inject(nil)
		fill(t, l, held, held+1)
		for seed := range uint64(10) {
			wantNumbers(t, openOn(t, fsys.Crash(rand.New(rand.NewPCG(seed, 2)))), 0, held+1)
		}
	}
}

// TestBreaks: every other failure ends writing, and a restart finds what was
// acknowledged.
func TestBreaks(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(op, name string) error{
		"write":         only("write", syscall.EIO),
		"create":        only("create", syscall.EIO),
		"sync dir":      only("syncdir", syscall.EIO),
		"sync dir full": only("syncdir", syscall.ENOSPC),
		"no way back": func(op, _ string) error {
			return map[string]error{"write": syscall.ENOSPC, "truncate": syscall.EIO}[op]
		},
		"way back not durable": func(op, _ string) error {
			return map[string]error{"write": syscall.ENOSPC, "sync": syscall.EIO}[op]
		},
		"half begun": func(op, name string) error {
			if name == segmentName(1) {
				return nil
			}
			return map[string]error{"write": syscall.ENOSPC, "remove": syscall.EIO}[op]
		},
	} {
		fsys := disktest.New()
		l := openOn(t, fsys)
		fill(t, l, 0, 3)
		fsys.Inject(fault)
		held := 3
		for held < 1000 && add(t, l, held, held+1) == nil {
			held++
		}
		fsys.Inject(nil)
		if err := add(t, l, held, held+1); !errors.Is(err, ErrBroken) {
			t.Errorf("%s: %v", name, err)
		}
		for seed := range uint64(20) {
			again, err := tryOpen(fsys.Crash(rand.New(rand.NewPCG(seed, 3))))
			if err != nil {
				t.Fatalf("%s: seed %d: %v", name, seed, err)
			}
			if got := all(t, again, 0); len(got) < held || len(got) > held+1 {
				t.Errorf("%s: seed %d: %d records, want %d", name, seed, len(got), held)
			}
			_ = again.Close()
		}
	}
}

// smallBytes is a bound that is soon reached.
const smallBytes = 1 << 20

func small(times int64) func(*Config) {
	return func(c *Config) {
		c.BytesMax, c.SegmentBytes, c.BatchBytesMax = times*smallBytes, smallBytes/2, smallBytes/4
	}
}

// TestFull: the bound holds to the byte, refuses until something is removed,
// and a start above it is full and not an error.
func TestFull(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	l := openOn(t, fsys, small(1))
	n := 0
	var err error
	for ; err == nil; n += 500 {
		err = add(t, l, n, n+500)
		if s := l.Stats(); s.Bytes > s.BytesMax {
			t.Fatalf("%d bytes of %d", s.Bytes, s.BytesMax)
		}
	}
	n -= 500
	if !errors.Is(err, ErrFull) || l.Stats().Bytes < smallBytes-500*500 {
		t.Fatalf("after %d bytes: %v", l.Stats().Bytes, err)
	}
	wantNumbers(t, l, 0, n)
	if err := l.Remove(Cursor(n) / 2); err != nil {
		t.Fatal(err)
	}
	if err := add(t, l, n, n+500); err != nil {
		t.Errorf("after a removal: %v", err)
	}
	if err := l.Remove(Cursor(n) + 500); err != nil {
		t.Fatal(err)
	}
	if s := l.Stats(); s.Records != 0 || s.Bytes != headerBytes {
		t.Errorf("stats %+v", s)
	}
}

// TestRemoveTo: for every cursor, what lies behind it stays, also after a
// restart, and files that end before it go.
func TestRemoveTo(t *testing.T) {
	t.Parallel()
	files, names, held := closedImage(t)
	for upTo := range held + 1 {
		fsys := disktest.FromImage(files)
		l := openOn(t, fsys)
		if err := l.Remove(Cursor(upTo)); err != nil {
			t.Fatal(err)
		}
		first := held // record number n has cursor n+1
		for _, name := range names {
			s, err := reader.scan(files[name], anyFrame)
			if err != nil {
				t.Fatal(err)
			}
			if int(s.next)-1 > upTo {
				first = int(s.first) - 1
				break
			}
		}
		wantNumbers(t, l, first, held)
		_ = l.Close()
		wantNumbers(t, openOn(t, fsys), first, held)
	}
}

// TestLowerBound: what is held above a lowered bound stays readable.
func TestLowerBound(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	l := openOn(t, fsys, small(2))
	n := 0
	for ; l.Stats().Bytes <= smallBytes; n += 500 {
		if err := add(t, l, n, n+500); err != nil {
			t.Fatal(err)
		}
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	l = openOn(t, fsys, small(1))
	if err := add(t, l, n, n+1); !errors.Is(err, ErrFull) {
		t.Errorf("append: %v", err)
	}
	wantNumbers(t, l, 0, n)
}

// TestRemoveDiskFull: without space for a new file the older ones go all the
// same, which makes space.
func TestRemoveDiskFull(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	l := openOn(t, fsys)
	fill(t, l, 0, 100)
	fsys.Inject(only("create", syscall.ENOSPC))
	if err := l.Remove(100); !errors.Is(err, ErrFull) {
		t.Errorf("remove: %v", err)
	}
	if s := l.Stats(); s.Segments != 1 || s.Broken || s.Records == 0 {
		t.Errorf("stats %+v", s)
	}
	fsys.Inject(only("remove", syscall.EIO))
	if err := l.Remove(100); !errors.Is(err, syscall.EIO) {
		t.Errorf("remove: %v", err)
	}
	fsys.Inject(nil)
	if err := l.Remove(100); err != nil || l.Stats().Records != 0 {
		t.Errorf("remove: %v, %+v", err, l.Stats())
	}
}
