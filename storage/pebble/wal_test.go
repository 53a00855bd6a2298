package pebble

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
)

// testLog is a write-ahead log of small segments. The log stores each segment header
// and each frame twice, and ends a full segment with a seal frame.
type testLog struct {
	t    *testing.T
	fs   *crashdisk.Disk
	wal  *wal
	seq  uint64
	want []string // what each commit holds
}

// A test segment holds four small frames.
const testSegmentBytes = firstFrameOffset + sealBytes + 4*2*blockBytes

func newTestLog(t *testing.T) *testLog {
	t.Helper()
	fs := crashdisk.New()
	if err := fs.MkdirAll("log", 0o700); err != nil {
		t.Fatal(err)
	}
	l := &testLog{t: t, fs: fs, wal: newWAL(&Config{FS: fs, Dir: "log", LogSegmentBytes: testSegmentBytes})}
	if err := l.wal.begin(firstSegment); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.wal.close(); err != nil {
			t.Error(err)
		}
	})
	return l
}

// write writes one frame of commits that hold size bytes each.
func (l *testLog) write(commits, size int) {
	l.t.Helper()
	var group []*commit
	for range commits {
		l.seq++
		ops := []byte(fmt.Sprintf("%d:", l.seq) + strings.Repeat("x", size))
		l.want = append(l.want, string(ops))
		group = append(group, &commit{meta: meta{seq: l.seq, hwm: 7, ceil: 8}, ops: ops})
	}
	if err := l.wal.write(group); err != nil {
		l.t.Fatal(err)
	}
}

// replay returns the commits after seq that recovery would replay, starting at a segment.
func (l *testLog) replay(segment, seq uint64) (got []string, err error) {
	err = replay(l.fs, "log", segment, seq, func(_ uint64, m meta, ops []byte) error {
		if m.hwm != 7 || m.ceil != 8 {
			return fmt.Errorf("commit %d has meta %+v", m.seq, m)
		}
		got = append(got, string(ops))
		return nil
	})
	return got, err
}

// rewriteSegment rewrites a segment's file.
func (l *testLog) rewriteSegment(segment uint64, to func([]byte) []byte) {
	l.t.Helper()
	path := l.fs.PathJoin("log", segmentName(segment))
	data, err := readFile(l.fs, path)
	if err != nil {
		l.t.Fatal(err)
	}
	f, err := l.fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		l.t.Fatal(err)
	}
	if _, err := f.Write(to(data)); err != nil {
		l.t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		l.t.Fatal(err)
	}
}

func (l *testLog) wantReplay(what string, segment, seq uint64, want []string) {
	l.t.Helper()
	got, err := l.replay(segment, seq)
	if err != nil || !slices.Equal(got, want) {
		l.t.Errorf("%s: replayed %d commits, want %d: %v", what, len(got), len(want), err)
	}
}

func (l *testLog) wantCorrupt(what string, segment, seq uint64) {
	l.t.Helper()
	if got, err := l.replay(segment, seq); !errors.Is(err, errCorruptLog) {
		l.t.Errorf("%s: replayed %d commits of %d, %v; want errCorruptLog", what, len(got), len(l.want), err)
	}
}

func flipBitAt(at int) func([]byte) []byte {
	return func(b []byte) []byte { b[at] ^= 0x10; return b }
}

func TestLogReplaysWhatWasWritten(t *testing.T) {
	t.Parallel()
	l := newTestLog(t)
	l.wantReplay("empty", 1, 0, nil)
	// The frames hold 1, 2, 3, 1, ... commits. Segment 1 thus has commits 1-7, and segment 2 has 8-15.
	for i := range 11 { // three segments
		l.write(1+i%3, 10*i)
	}
	if n := l.wal.mu.cur.number; n != 3 {
		t.Fatalf("segment %d is current, want 3", n)
	}
	l.wantReplay("all", 1, 0, l.want)
	l.wantReplay("within a segment", 1, 3, l.want[3:])
	l.wantReplay("within a frame", 1, 2, l.want[2:])
	l.wantReplay("nothing new", 1, l.seq, nil)
	from := l.wal.replayStart(12)
	if from != 2 {
		t.Fatalf("commit 13 is in segment %d, want 2", from)
	}
	l.wantReplay("from a later segment", from, 12, l.want[12:])
	l.wantCorrupt("from a segment after the needed one", 3, 12)
}

func TestLogLosesNothingToOneCorruptByte(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	l := newTestLog(t)
	for range 6 {
		l.write(2, 100)
	}
	for _, segment := range []uint64{1, 2} {
		for at := 0; at < testSegmentBytes; at += 61 {
			if !storagetest.Chosen(rng) {
				continue
			}
			l.rewriteSegment(segment, flipBitAt(at))
			l.wantReplay(fmt.Sprintf("segment %d, byte %d", segment, at), 1, 0, l.want)
			l.rewriteSegment(segment, flipBitAt(at))
		}
	}
}

func TestReplayRejectsTruncatedOrDoublyCorruptLogs(t *testing.T) {
	t.Parallel()
	frameAt := func(n, dup int) int { return firstFrameOffset + (2*n+dup)*blockBytes + 5 }
	flipBothCopies := func(n int) func([]byte) []byte {
		return func(b []byte) []byte { return flipBitAt(frameAt(n, 1))(flipBitAt(frameAt(n, 0))(b)) }
	}
	for _, row := range []struct {
		name    string
		segment uint64
		change  func([]byte) []byte
	}{
		{"truncated within the last frame", 2, func(b []byte) []byte { return b[:firstFrameOffset+3*blockBytes] }},
		{"truncated after the last frame", 2, func(b []byte) []byte { return b[:len(b)-1] }},
		{"an empty file", 2, func([]byte) []byte { return nil }},
		{"both headers unreadable", 1, func(b []byte) []byte { return flipBitAt(9)(flipBitAt(9 + blockBytes)(b)) }},
		{"both copies of a frame that others follow", 1, flipBothCopies(1)},
		{"both copies of the first frame", 1, flipBothCopies(0)},
		{"both copies of a seal", 1, flipBothCopies(4)},
		{"another segment in this one's place", 2, func([]byte) []byte { return segmentHeader{number: 1, size: blockBytes}.block() }},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			l := newTestLog(t)
			for range 6 {
				l.write(1, 100)
			}
			l.rewriteSegment(row.segment, row.change)
			l.wantCorrupt(row.name, 1, 0)
		})
	}
	t.Run("a missing segment", func(t *testing.T) {
		t.Parallel()
		l := newTestLog(t)
		for range 6 {
			l.write(1, 100)
		}
		if err := l.fs.Rename("log/"+segmentName(2), "log/elsewhere"); err != nil {
			t.Fatal(err)
		}
		l.wantCorrupt("missing", 1, 0)
	})
}

// Unflushed commits must stay, however far the engine lags. A reused file must not replay
// its old contents.
func TestLogReusesReleasedSegmentsSafely(t *testing.T) {
	t.Parallel()
	for lag := range uint64(10) {
		l := newTestLog(t)
		maxFiles := 0
		for range 60 {
			l.write(1, 100)
			if l.seq <= lag {
				continue
			}
			flushed := l.seq - lag
			from := l.wal.replayStart(flushed)
			if err := l.wal.releaseBefore(from); err != nil {
				t.Fatal(err)
			}
			l.wantReplay(fmt.Sprintf("%d behind", lag), from, flushed, l.want[flushed:])
			numbers, err := segments(l.fs, "log")
			if err != nil {
				t.Fatal(err)
			}
			maxFiles = max(maxFiles, len(numbers))
		}
		// A segment holds four commits, and up to four more files are partly needed, prepared or spare.
		if limit := int(lag)/4 + 4; maxFiles > limit {
			t.Errorf("%d files at a time for a lag of %d, want %d at most", maxFiles, lag, limit)
		}
		if n := l.wal.mu.cur.number; n < 13 {
			t.Errorf("only %d segments were started, want at least 13", n)
		}
	}
}

func TestOversizedFrameGetsALargerSegmentThatIsNotReused(t *testing.T) {
	t.Parallel()
	l := newTestLog(t)
	l.write(1, 10)
	l.write(2, 3*testSegmentBytes)
	l.write(1, 10)
	l.write(1, 10*testSegmentBytes)
	l.wantReplay("large", 1, 0, l.want)
	if err := l.wal.releaseBefore(l.wal.replayStart(l.seq - 1)); err != nil {
		t.Fatal(err)
	}
	l.wal.mu.Lock() // the preallocation of the next segment may be taking a spare
	defer l.wal.mu.Unlock()
	if len(l.wal.mu.spare) > 0 && l.wal.mu.spare[0].size != testSegmentBytes {
		t.Error("an outsized segment is kept")
	}
}

// Whatever a segment's bytes become, replay terminates and returns only a prefix of what was written.
func FuzzLog(f *testing.F) {
	f.Add(uint16(100), []byte{1}, false)
	f.Add(uint16(firstFrameOffset), []byte("Warf"), true)
	f.Add(uint16(firstFrameOffset+frameHeader), make([]byte, 3*blockBytes), true)
	f.Fuzz(func(t *testing.T, at uint16, patch []byte, cut bool) {
		l := newTestLog(t)
		for range 4 {
			l.write(2, 900)
		}
		l.rewriteSegment(1, func(b []byte) []byte {
			n := copy(b[min(int(at), len(b)):], patch)
			if cut {
				return b[:min(int(at)+n, len(b))]
			}
			return b
		})
		got, err := l.replay(1, 0)
		if err != nil && !errors.Is(err, errCorruptLog) {
			t.Fatalf("replay = %v, want nil or errCorruptLog", err)
		}
		if len(got) > len(l.want) || !slices.Equal(got, l.want[:len(got)]) {
			t.Fatalf("the %d replayed commits are not a prefix of the written ones", len(got))
		}
		if cut && err == nil && len(got) < len(l.want) {
			t.Fatal("replay mistook a truncation for the end of the log")
		}
	})
}
