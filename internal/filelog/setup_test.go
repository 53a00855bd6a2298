package filelog

import (
	"bytes"
	"encoding/binary"
	"log/slog"
	"testing"

	"go.uber.org/goleak"

	"github.com/warifu/warifu/internal/filelog/disk"
	"github.com/warifu/warifu/internal/filelog/disktest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	recordBytes = 100 // of a record of these tests: its number, and fill
	recordsMax  = 500
	batchMax    = 3 << 19 // two of them fit into the queue
	bytesMax    = 4 << 20
)

// oldest takes a record's number for its time.
func oldest(body []byte, count int) (int64, error) {
	if len(body) != count*recordBytes {
		return 0, ErrDamaged
	}
	return int64(binary.BigEndian.Uint64(body)), nil
}

// tryOpen opens a log with small files on fsys.
func tryOpen(fsys disk.FS, edit ...func(*Config)) (*Log, error) {
	cfg := Config{
		Dir: "log", BytesMax: bytesMax, SegmentBytes: SegmentBytesMin, BatchRecordsMax: recordsMax, BatchBytesMax: batchMax,
		Oldest: oldest, Name: "the log of tests", FS: fsys,
	}
	for _, e := range edit {
		e(&cfg)
	}
	return New(cfg)
}

// openOn closes the log when the test ends; again is no harm.
func openOn(t testing.TB, fsys disk.FS, edit ...func(*Config)) *Log {
	t.Helper()
	l, err := tryOpen(fsys, edit...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// batch has records from..to-1.
func batch(from, to int) Batch {
	b := Batch{Count: to - from, Oldest: int64(from)}
	for n := from; n < to; n++ {
		b.Body = binary.BigEndian.AppendUint64(b.Body, uint64(n))
		b.Body = append(b.Body, bytes.Repeat([]byte{byte(n)}, recordBytes-8)...)
	}
	return b
}

// numbered is a record that was read.
type numbered struct {
	n      int
	cursor Cursor
}

func numbers(f *Found) (out []numbered) {
	for i := range f.Count {
		out = append(out, numbered{int(binary.BigEndian.Uint64(f.Body[i*recordBytes:])), f.First + Cursor(i)})
	}
	return out
}

func add(t testing.TB, l *Log, from, to int) error {
	t.Helper()
	_, err := l.Append(t.Context(), batch(from, to))
	return err
}

// fill appends records one by one.
func fill(t testing.TB, l *Log, from, to int) {
	t.Helper()
	for n := from; n < to; n++ {
		if err := add(t, l, n, n+1); err != nil {
			t.Fatalf("append %d: %v", n, err)
		}
	}
}

// all returns what the log holds in batches behind after.
func all(t testing.TB, l *Log, after Cursor) (out []numbered) {
	t.Helper()
	for f, err := range l.All(after) {
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, numbers(&f)...)
	}
	return out
}

// wantNumbers checks that the log holds exactly records from..to-1.
func wantNumbers(t testing.TB, l *Log, from, to int) {
	t.Helper()
	got := all(t, l, 0)
	if len(got) != to-from {
		t.Fatalf("%d records, want %d", len(got), to-from)
	}
	for i := range got {
		if got[i].n != from+i {
			t.Fatalf("record %d is number %d, want %d", i, got[i].n, from+i)
		}
	}
}

// anyFrame is for scan: it takes every frame.
func anyFrame(*frame) error { return nil }

// reader has the limits that scan needs.
var reader = Config{BatchRecordsMax: recordsMax, BatchBytesMax: batchMax}

var _ disk.FS = (*disktest.FS)(nil)

// logged collects lines.
type logged struct{ disktest.Lines }

func (l *logged) config(c *Config) { c.Logger = slog.New(slog.NewTextHandler(l, nil)) }
