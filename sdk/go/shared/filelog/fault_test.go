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

	"github.com/warifu/warifu/sdk/go/shared/filelog/disktest"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// withNewerVersion returns a file with the next format version and a valid header checksum.
func withNewerVersion(b []byte) []byte {
	b = slices.Clone(b)
	binary.LittleEndian.PutUint32(b[8:], formatVersion+1)
	binary.LittleEndian.PutUint32(b[4:], crc32.Checksum(b[8:headerBytes], castagnoli))
	return b
}

// failOp returns a fault that fails every operation of one kind.
func failOp(op string, err error) func(string, string) error {
	return func(got, _ string) error {
		if got == op {
			return err
		}
		return nil
	}
}

// appendInTwoGroups makes n concurrent appends, of records 100 and up. The others queue
// behind the first one's sync, and so form one group.
func appendInTwoGroups(t *testing.T, l *Log, fsys *disktest.FS, n int) {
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
			if firsts[i], err = l.Append(context.Background(), newBatch(100+i, 101+i)); err != nil {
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
	for _, r := range readAll(t, l, 0) {
		if firsts[r.n-100] != r.cursor {
			t.Errorf("record %d is at cursor %d, but Append returned %d", r.n, r.cursor, firsts[r.n-100])
		}
	}
}

// queued returns how many appends wait for the disk.
func (l *Log) queued() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.mu.queue)
}

func TestAppendsQueuedDuringASyncShareOneSync(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	l := openLog(t, fsys, func(c *Config) { c.SegmentBytes = 1 << 20 })
	appendInTwoGroups(t, l, fsys, 20)
	if s := l.Stats(); s.Groups != 2 || s.Records != 20 {
		t.Errorf("%d groups of %d records, want 2 of 20", s.Groups, s.Records)
	}
}

// After a failed sync, the kernel may have dropped the dirty pages, so later syncs prove
// nothing. Reads still work, and a restart makes all the records that it keeps durable.
func TestFailedSyncStopsWritesUntilARestart(t *testing.T) {
	t.Parallel()
	for _, cause := range []error{syscall.EIO, syscall.ENOSPC} {
		fsys, log := disktest.New(), &logCapture{}
		l := openLog(t, fsys, log.attach)
		appendEach(t, l, 0, 3)
		fsys.Inject(failOp("sync", cause))
		if err := appendBatch(t, l, 3, 4); !errors.Is(err, ErrBroken) || !errors.Is(err, cause) {
			t.Fatalf("append with a failing sync: %v, want ErrBroken wrapping the cause", err)
		}
		fsys.Inject(nil)
		if err := appendBatch(t, l, 4, 5); !errors.Is(err, ErrBroken) {
			t.Errorf("append after the disk recovered: %v, want ErrBroken", err)
		}
		if err := l.Remove(1); !errors.Is(err, ErrBroken) {
			t.Errorf("Remove = %v, want ErrBroken", err)
			// The two failures are the appends of records 3 and 4.
		}
		if s := l.Stats(); !s.Broken || s.Failed != 2 || s.Records != 3 {
			t.Errorf("stats = %+v, want a broken log with 2 failures and 3 records", s)
		}
		if n := strings.Count(log.String(), "level=ERROR"); n != 1 {
			t.Errorf("%d error lines logged, want 1: %s", n, log.String())
		}
		requireRecords(t, l, 0, 3)
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		l = openLog(t, fsys)
		held := readAll(t, l, 0) // record 3 looks written, and may be kept
		appendEach(t, l, 10, 11)
		for seed := range uint64(20) {
			again := openLog(t, fsys.Crash(rand.New(rand.NewPCG(seed, 1))))
			if got := readAll(t, again, 0); len(got) != len(held)+1 {
				t.Errorf("seed %d: %d records, want %d", seed, len(got), len(held)+1)
			}
		}
	}
}

func TestFullDiskRefusesAppendsUntilThereIsSpace(t *testing.T) {
	t.Parallel()
	for _, op := range []string{"write", "create"} {
		fsys, log := disktest.New(), &logCapture{}
		l := openLog(t, fsys, log.attach)
		appendEach(t, l, 0, 3)
		before := fsys.Image()
		fsys.Inject(failOp(op, syscall.ENOSPC))
		held := 3
		var err error
		for err == nil && held < 1000 { // a failing create shows only when the next file is due
			if err = appendBatch(t, l, held, held+1); err == nil {
				held++
			}
		}
		if !errors.Is(err, ErrFull) || (op == "write") != (held == 3) {
			t.Fatalf("%s: after %d records: %v; want ErrFull, at once if writes fail and later if creates do", op, held, err)
		}
		if err := appendBatch(t, l, held, held+1); !errors.Is(err, ErrFull) {
			t.Fatalf("%s: second append: %v, want ErrFull", op, err)
		}
		if op == "write" && !slices.Equal(fsys.Image()[segmentName(1)], before[segmentName(1)]) {
			t.Error("a refused append changed the file")
		}
		if s := l.Stats(); s.Broken || s.Full != 2 || strings.Count(log.String(), "is full") != 1 {
			t.Errorf("%s: stats %+v, log %s; want 2 refusals, 1 log line, and an unbroken log", op, s, log.String())
		}
		fsys.Inject(nil)
		appendEach(t, l, held, held+1)
		for seed := range uint64(10) {
			requireRecords(t, openLog(t, fsys.Crash(rand.New(rand.NewPCG(seed, 2)))), 0, held+1)
		}
	}
}

// A restart must still find every acknowledged record, and at most the one that failed.
func TestUnrecoverableDiskErrorStopsWrites(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(op, name string) error{
		"write":         failOp("write", syscall.EIO),
		"create":        failOp("create", syscall.EIO),
		"sync dir":      failOp("syncdir", syscall.EIO),
		"sync dir full": failOp("syncdir", syscall.ENOSPC),
		"disk full, and the rollback fails": func(op, _ string) error {
			return map[string]error{"write": syscall.ENOSPC, "truncate": syscall.EIO}[op]
		},
		"disk full, and the rollback's sync fails": func(op, _ string) error {
			return map[string]error{"write": syscall.ENOSPC, "sync": syscall.EIO}[op]
		},
		"disk full, and the partial new file cannot be removed": func(op, name string) error {
			if name == segmentName(1) {
				return nil
			}
			return map[string]error{"write": syscall.ENOSPC, "remove": syscall.EIO}[op]
		},
	} {
		fsys := disktest.New()
		l := openLog(t, fsys)
		appendEach(t, l, 0, 3)
		fsys.Inject(fault)
		held := 3
		for held < 1000 && appendBatch(t, l, held, held+1) == nil {
			held++
		}
		fsys.Inject(nil)
		if err := appendBatch(t, l, held, held+1); !errors.Is(err, ErrBroken) {
			t.Errorf("%s: append after the fault: %v, want ErrBroken", name, err)
		}
		for seed := range uint64(20) {
			reopened, err := tryOpen(fsys.Crash(rand.New(rand.NewPCG(seed, 3))))
			if err != nil {
				t.Fatalf("%s: seed %d: %v", name, seed, err)
			}
			if got := readAll(t, reopened, 0); len(got) < held || len(got) > held+1 {
				t.Errorf("%s: seed %d: %d records, want %d or one more", name, seed, len(got), held)
			}
			_ = reopened.Close()
		}
	}
}

// smallBytes is a bound that is soon reached.
const smallBytes = 1 << 20

// smallLimit sets the log's size limit to a multiple of smallBytes.
func smallLimit(times int64) func(*Config) {
	return func(c *Config) {
		c.BytesMax, c.SegmentBytes, c.BatchBytesMax = times*smallBytes, smallBytes/2, smallBytes/4
	}
}

func TestSizeLimitRefusesAppendsUntilRecordsAreRemoved(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	l := openLog(t, fsys, smallLimit(1))
	n := 0
	var err error
	for ; err == nil; n += 500 {
		err = appendBatch(t, l, n, n+500)
		if s := l.Stats(); s.Bytes > s.BytesMax {
			t.Fatalf("%d bytes exceed the limit of %d", s.Bytes, s.BytesMax)
		}
	}
	n -= 500
	if !errors.Is(err, ErrFull) || l.Stats().Bytes < smallBytes-500*500 {
		t.Fatalf("after %d bytes: %v, want ErrFull near the limit", l.Stats().Bytes, err)
	}
	requireRecords(t, l, 0, n)
	if err := l.Remove(Cursor(n) / 2); err != nil {
		t.Fatal(err)
	}
	if err := appendBatch(t, l, n, n+500); err != nil {
		t.Errorf("after a removal: %v", err)
	}
	if err := l.Remove(Cursor(n) + 500); err != nil {
		t.Fatal(err)
	}
	if s := l.Stats(); s.Records != 0 || s.Bytes != headerBytes {
		t.Errorf("stats after removing everything = %+v, want no records and only a file header", s)
	}
}

// Remove works on whole files. The test tries every cursor, and also checks after a restart.
func TestRemoveDeletesOnlyFilesThatEndByTheCursor(t *testing.T) {
	t.Parallel()
	files, names, held := closedLogFiles(t)
	for upTo := range held + 1 {
		fsys := disktest.FromImage(files)
		l := openLog(t, fsys)
		if err := l.Remove(Cursor(upTo)); err != nil {
			t.Fatal(err)
		}
		first := held // record number n has cursor n+1
		for _, name := range names {
			s, err := scanConfig.scan(files[name], acceptFrame)
			if err != nil {
				t.Fatal(err)
			}
			if int(s.next)-1 > upTo {
				first = int(s.first) - 1
				break
			}
		}
		requireRecords(t, l, first, held)
		_ = l.Close()
		requireRecords(t, openLog(t, fsys), first, held)
	}
}

func TestLoweredSizeLimitRefusesAppendsButKeepsRecords(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	l := openLog(t, fsys, smallLimit(2))
	n := 0
	for ; l.Stats().Bytes <= smallBytes; n += 500 {
		if err := appendBatch(t, l, n, n+500); err != nil {
			t.Fatal(err)
		}
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	l = openLog(t, fsys, smallLimit(1))
	if err := appendBatch(t, l, n, n+1); !errors.Is(err, ErrFull) {
		t.Errorf("append above the limit: %v, want ErrFull", err)
	}
	requireRecords(t, l, 0, n)
}

// Removing the last file needs a new one, which a full disk prevents. Remove must still
// delete the older files, because that frees space.
func TestRemoveDeletesOlderFilesOnAFullDisk(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	l := openLog(t, fsys)
	appendEach(t, l, 0, 100)
	fsys.Inject(failOp("create", syscall.ENOSPC))
	if err := l.Remove(100); !errors.Is(err, ErrFull) {
		t.Errorf("Remove on a full disk = %v, want ErrFull", err)
	}
	if s := l.Stats(); s.Segments != 1 || s.Broken || s.Records == 0 {
		t.Errorf("stats = %+v, want an unbroken log with only its last file", s)
	}
	fsys.Inject(failOp("remove", syscall.EIO))
	if err := l.Remove(100); !errors.Is(err, syscall.EIO) {
		t.Errorf("Remove with a failing unlink = %v, want EIO", err)
	}
	fsys.Inject(nil)
	if err := l.Remove(100); err != nil || l.Stats().Records != 0 {
		t.Errorf("Remove on a healthy disk = %v, stats %+v; want no error and no records", err, l.Stats())
	}
}
