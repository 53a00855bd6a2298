package journal

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/warifu/warifu/sdk/go/shared/filelog/disktest"
	"github.com/warifu/warifu/storage/claim"
)

// The journal is a server's local log of the claims that it let through while the store was down.
// A cursor is an entry's position, from 1. Remove(n) deletes the entries up to cursor n.

// onDisk configures a journal to use a temporary directory of the real file system.
func onDisk(t *testing.T) func(*Config) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "journal")
	return func(c *Config) { c.Dir, c.FS = dir, nil }
}

// This test uses the real file system.
func TestEntriesSurviveARestartAndCursorsAreNeverReused(t *testing.T) {
	t.Parallel()
	disk := onDisk(t)
	j := openOn(t, nil, disk)
	unstamped := entry(0)
	unstamped.Time = 0
	if err := j.Append(t.Context(), []Entry{unstamped, entry(1)}); err != nil {
		t.Fatal(err)
	}
	unstamped.Time = claim.FromTime(start)
	want := []Record{{unstamped, 1}, {entry(1), 2}}
	if diff := cmp.Diff(want, readAll(t, j, 0)); diff != "" {
		t.Fatalf("records (-want +got):\n%s", diff)
	}
	appendEach(t, j, 2, 100)
	if s := j.Stats(); s.Segments < 3 || s.Entries != 100 || s.Appended != 100 || s.Oldest != claim.FromTime(start) || s.Broken {
		t.Errorf("stats = %+v, want 100 entries since the start in at least 3 healthy segments", s)
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	j = openOn(t, nil, disk)
	wantEntryRange(t, j, 0, 100)
	if got := readAll(t, j, 98); len(got) != 2 || got[0].Cursor != 99 {
		t.Errorf("records after cursor 98 = %v, want cursors 99 and 100", got)
	}
	if err := j.Remove(100); err != nil {
		t.Fatal(err)
	}
	if s := j.Stats(); s.Segments != 1 || s.Entries != 0 || s.Removed != 100 || s.Oldest != claim.Never {
		t.Errorf("after Remove: stats = %+v, want 100 removed and 1 empty segment", s)
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	j = openOn(t, nil, disk)
	appendEach(t, j, 100, 101)
	if got := readAll(t, j, 0); len(got) != 1 || got[0].Cursor != 101 {
		t.Errorf("records = %v, want one with the new cursor 101", got)
	}
}

func TestEventIDsStayInOwnerOnlyFilesAndOutOfLogs(t *testing.T) {
	t.Parallel()
	disk, log := onDisk(t), &logCapture{}
	var dir string
	j := openOn(t, nil, disk, log.config, func(c *Config) { dir = c.Dir })
	e := entry(0)
	e.Key.EventID = "CANARY"
	if err := j.Append(t.Context(), []Entry{e}); err != nil {
		t.Fatal(err)
	}
	names, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range names {
		if info, err := n.Info(); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s has mode %v (error %v), want 0600", n.Name(), info.Mode(), err)
		}
	}
	if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != 0o700 {
		t.Errorf("the directory has mode %v (error %v), want 0700", info.Mode(), err)
	}
	e.Key.EventID = strings.Repeat("CANARY", 100)
	if err := j.Append(t.Context(), []Entry{e}); !errors.Is(err, ErrInvalid) || strings.Contains(err.Error(), "CANARY") {
		t.Errorf("Append of an oversized ID = %v, want ErrInvalid without the ID", err)
	}
	if strings.Contains(log.String(), "CANARY") {
		t.Errorf("the log contains the event ID: %s", log.String())
	}
}

func TestNewNamesEveryInvalidConfigField(t *testing.T) {
	t.Parallel()
	_, err := New(Config{BytesMax: 1, SegmentBytes: 1})
	if err == nil {
		t.Fatal("New accepted an invalid Config")
	}
	for _, want := range []string{"Dir", "Clock", "BytesMax", "SegmentBytes"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("error %q does not name %s", err, want)
		}
	}
}

// ErrBroken makes the callers fail closed.
func TestNilOrClosedJournalReturnsErrBroken(t *testing.T) {
	t.Parallel()
	closed := openOn(t, disktest.New())
	if err := closed.Close(); err != nil {
		t.Fatal(err)
	}
	for name, j := range map[string]*Journal{"absent": nil, "closed": closed} {
		if err := j.Append(t.Context(), entries(0, 1)); !errors.Is(err, ErrBroken) {
			t.Errorf("%s: Append = %v, want ErrBroken", name, err)
		}
		if err := j.Remove(0); !errors.Is(err, ErrBroken) {
			t.Errorf("%s: Remove = %v, want ErrBroken", name, err)
		}
		if !j.Stats().Broken {
			t.Errorf("%s: Stats().Broken = false, want true", name)
		}
		if err := j.Close(); err != nil {
			t.Errorf("%s: Close = %v, want nil", name, err)
		}
	}
	for _, err := range closed.All(0) {
		if !errors.Is(err, ErrBroken) {
			t.Errorf("closed: All yielded %v, want ErrBroken", err)
		}
	}
}

func TestInvalidEntriesAreRejectedAndTheLargestValidOnesFit(t *testing.T) {
	t.Parallel()
	j := openOn(t, disktest.New())
	for name, edit := range map[string]func(*Entry){
		"no consumer":     func(e *Entry) { e.Key.Consumer = "" },
		"long consumer":   func(e *Entry) { e.Key.Consumer = strings.Repeat("x", claim.ConsumerCharsMax+1) },
		"no event":        func(e *Entry) { e.Key.EventID = "" },
		"long event":      func(e *Entry) { e.Key.EventID = strings.Repeat("x", claim.EventIDBytesMax+1) },
		"no attempt":      func(e *Entry) { e.Attempt = claim.AttemptID{} },
		"many digests":    func(e *Entry) { e.Digests = make([]claim.Digest, claim.DigestsMax+1) },
		"long scheme":     func(e *Entry) { e.Digests[0].Scheme = strings.Repeat("x", schemeBytesMax+1) },
		"long digest":     func(e *Entry) { e.Digests[0].Value = make([]byte, claim.DigestBytesMax+1) },
		"long key ID":     func(e *Entry) { e.KeyID = strings.Repeat("x", KeyIDBytesMax+1) },
		"long request ID": func(e *Entry) { e.RequestID = strings.Repeat("x", RequestIDBytesMax+1) },
	} {
		e := entry(0)
		edit(&e)
		if err := j.Append(t.Context(), []Entry{entry(1), e}); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: Append = %v, want ErrInvalid", name, err)
		}
	}
	if err := j.Append(t.Context(), entries(0, EntriesMax+1)); !errors.Is(err, ErrInvalid) {
		t.Errorf("Append of too many entries = %v, want ErrInvalid", err)
	}
	if err := j.Remove(1); !errors.Is(err, ErrInvalid) {
		t.Errorf("Remove beyond the end = %v, want ErrInvalid", err)
	}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if err := j.Append(canceled, entries(0, 1)); !errors.Is(err, context.Canceled) {
		t.Errorf("Append with a canceled context = %v, want Canceled", err)
	}
	if got := readAll(t, j, 0); len(got) > 0 {
		t.Errorf("rejected appends wrote %v, want nothing", got)
	}
	largest := make([]Entry, EntriesMax)
	for i := range largest {
		largest[i] = largestEntry()
	}
	if err := j.Append(t.Context(), largest); err != nil {
		t.Fatal(err)
	}
	for i, r := range readAll(t, j, 0) {
		if !reflect.DeepEqual(largest[i], r.Entry) {
			t.Fatalf("entry %d (-want +got):\n%s", i, cmp.Diff(largest[i], r.Entry))
		}
	}
}

func largestEntry() Entry {
	e := entry(1)
	e.Time, e.Key.Tenant = claim.Never, claim.TenantID(-1<<63)
	e.Key.Consumer = strings.Repeat("c", claim.ConsumerCharsMax)
	e.Key.EventID = strings.Repeat("e", claim.EventIDBytesMax)
	e.KeyID, e.RequestID = strings.Repeat("k", KeyIDBytesMax), strings.Repeat("r", RequestIDBytesMax)
	e.Digests = make([]claim.Digest, claim.DigestsMax)
	for i := range e.Digests {
		e.Digests[i] = claim.Digest{Scheme: strings.Repeat("\U0001F512", claim.SchemeCharsMax), Value: make([]byte, claim.DigestBytesMax)}
	}
	return e
}
