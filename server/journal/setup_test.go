package journal

import (
	"bytes"
	"context"
	"encoding/binary"
	"log/slog"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/warifu/warifu/sdk/go/shared/filelog"
	"github.com/warifu/warifu/sdk/go/shared/filelog/disk"
	"github.com/warifu/warifu/sdk/go/shared/filelog/disktest"
	"github.com/warifu/warifu/storage/claim"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var start = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

func clock() time.Time { return start }

// tryOpen opens a journal with small files on fsys.
func tryOpen(fsys disk.FS, edit ...func(*Config)) (*Journal, error) {
	cfg := Config{Dir: "journal", BytesMax: BytesMin, SegmentBytes: filelog.SegmentBytesMin, Clock: clock, FS: fsys}
	for _, e := range edit {
		e(&cfg)
	}
	return New(cfg)
}

// openOn opens a journal and closes it when the test ends. Closing it earlier is harmless.
func openOn(t testing.TB, fsys disk.FS, edit ...func(*Config)) *Journal {
	t.Helper()
	j, err := tryOpen(fsys, edit...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = j.Close() })
	return j
}

// entry returns test entry number n. entryNumber recovers n from its attempt ID.
func entry(n int) Entry {
	e := Entry{
		Time: claim.FromTime(start.Add(time.Duration(n) * time.Second)), Key: claim.Key{Tenant: 7, Consumer: "inventory", EventID: "order-" + string(rune('a'+n%26))},
		Digests: []claim.Digest{{Scheme: "raw-sha256", Value: bytes.Repeat([]byte{byte(n)}, 32)}},
		KeyID:   "k1", RequestID: "r1",
	}
	binary.BigEndian.PutUint64(e.Attempt[:], uint64(n)+1)
	return e
}

func entries(from, to int) (out []Entry) {
	for n := from; n < to; n++ {
		out = append(out, entry(n))
	}
	return out
}

func entryNumber(e *Entry) int { return int(binary.BigEndian.Uint64(e.Attempt[:])) - 1 }

// appendEach appends entries from..to-1, one per call.
func appendEach(t testing.TB, j *Journal, from, to int) {
	t.Helper()
	for n := from; n < to; n++ {
		if err := j.Append(context.Background(), []Entry{entry(n)}); err != nil {
			t.Fatalf("append %d: %v", n, err)
		}
	}
}

// readAll returns the records after the cursor.
func readAll(t testing.TB, j *Journal, after Cursor) (out []Record) {
	t.Helper()
	for r, err := range j.All(after) {
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, r)
	}
	return out
}

// wantEntryRange checks that the journal holds exactly entries from..to-1.
func wantEntryRange(t testing.TB, j *Journal, from, to int) {
	t.Helper()
	got := readAll(t, j, 0)
	if len(got) != to-from {
		t.Fatalf("%d entries, want %d", len(got), to-from)
	}
	for i := range got {
		if entryNumber(&got[i].Entry) != from+i {
			t.Fatalf("entry %d is number %d, want %d", i, entryNumber(&got[i].Entry), from+i)
		}
	}
}

// logCapture collects the journal's log output.
type logCapture struct{ disktest.Lines }

func (l *logCapture) config(c *Config) { c.Logger = slog.New(slog.NewTextHandler(l, nil)) }
