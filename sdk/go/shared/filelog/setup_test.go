package filelog

import (
	"bytes"
	"encoding/binary"
	"log/slog"
	"testing"

	"go.uber.org/goleak"

	"github.com/warifu/warifu/sdk/go/shared/filelog/disk"
	"github.com/warifu/warifu/sdk/go/shared/filelog/disktest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	recordBytes = 100 // a test record is its number and padding
	recordsMax  = 500
	batchMax    = 3 << 19 // two of them fit into the queue
	bytesMax    = 4 << 20
)

// oldest implements Config.Oldest. It uses the first record's number as the batch's time.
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

// openLog opens a log, and closes it when the test ends. Closing it twice is harmless.
func openLog(t testing.TB, fsys disk.FS, edit ...func(*Config)) *Log {
	t.Helper()
	l, err := tryOpen(fsys, edit...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// newBatch returns a batch of the records numbered from..to-1.
func newBatch(from, to int) Batch {
	b := Batch{Count: to - from, Oldest: int64(from)}
	for n := from; n < to; n++ {
		b.Body = binary.BigEndian.AppendUint64(b.Body, uint64(n))
		b.Body = append(b.Body, bytes.Repeat([]byte{byte(n)}, recordBytes-8)...)
	}
	return b
}

// testRecord is the number of a record that was read, and its position in the log.
type testRecord struct {
	n      int
	cursor Cursor
}

func decodeRecords(f *Found) (out []testRecord) {
	for i := range f.Count {
		out = append(out, testRecord{int(binary.BigEndian.Uint64(f.Body[i*recordBytes:])), f.First + Cursor(i)})
	}
	return out
}

// appendBatch appends the records numbered from..to-1 in one call.
func appendBatch(t testing.TB, l *Log, from, to int) error {
	t.Helper()
	_, err := l.Append(t.Context(), newBatch(from, to))
	return err
}

// appendEach appends the records numbered from..to-1, one per call.
func appendEach(t testing.TB, l *Log, from, to int) {
	t.Helper()
	for n := from; n < to; n++ {
		if err := appendBatch(t, l, n, n+1); err != nil {
			t.Fatalf("append %d: %v", n, err)
		}
	}
}

// readAll returns the records of the batches after the cursor.
func readAll(t testing.TB, l *Log, after Cursor) (out []testRecord) {
	t.Helper()
	for f, err := range l.All(after) {
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, decodeRecords(&f)...)
	}
	return out
}

// requireRecords checks that the log holds exactly the records numbered from..to-1.
func requireRecords(t testing.TB, l *Log, from, to int) {
	t.Helper()
	got := readAll(t, l, 0)
	if len(got) != to-from {
		t.Fatalf("%d records, want %d", len(got), to-from)
	}
	for i := range got {
		if got[i].n != from+i {
			t.Fatalf("record %d is number %d, want %d", i, got[i].n, from+i)
		}
	}
}

// acceptFrame is a callback for scan that accepts every frame.
func acceptFrame(*frame) error { return nil }

// scanConfig has the limits that scan needs.
var scanConfig = Config{BatchRecordsMax: recordsMax, BatchBytesMax: batchMax}

var _ disk.FS = (*disktest.FS)(nil)

// logCapture collects the log's diagnostic messages.
type logCapture struct{ disktest.Lines }

func (l *logCapture) attach(c *Config) { c.Logger = slog.New(slog.NewTextHandler(l, nil)) }
