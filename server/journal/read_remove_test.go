package journal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/warifu/warifu/internal/filelog"
	"github.com/warifu/warifu/internal/filelog/disktest"
)

// TestFront: the oldest file's entries come with their places, batches or not,
// and are ended and removed as one.
func TestFront(t *testing.T) {
	t.Parallel()
	var absent *Journal
	if f, err := absent.Front(); f != nil || err != nil {
		t.Errorf("absent: %v, %v", f, err)
	}
	if err := absent.End(); !errors.Is(err, ErrBroken) {
		t.Errorf("absent: %v", err)
	}
	j := openOn(t, disktest.New())
	if f, err := j.Front(); f != nil || err != nil {
		t.Errorf("empty: %v, %v", f, err)
	}
	fill(t, j, 0, 1)
	if err := j.Append(t.Context(), entries(1, 4)); err != nil {
		t.Fatal(err)
	}
	if err := j.End(); err != nil {
		t.Fatal(err)
	}
	fill(t, j, 4, 5)
	f, err := j.Front()
	if err != nil || !f.Ended || len(f.Records) != 4 || f.ID == [16]byte{} {
		t.Fatalf("%+v, %v", f, err)
	}
	for i, r := range f.Records {
		if number(&r.Entry) != i || r.Cursor != Cursor(i)+1 {
			t.Errorf("record %d is entry %d at %d", i, number(&r.Entry), r.Cursor)
		}
	}
	if err := j.Remove(f.Records[3].Cursor); err != nil {
		t.Fatal(err)
	}
	wantNumbers(t, j, 4, 5)
}

// TestInsideBatch: reading goes on behind any entry, also in the middle of what
// was appended at once.
func TestInsideBatch(t *testing.T) {
	t.Parallel()
	j := openOn(t, disktest.New())
	for _, b := range [][2]int{{0, 3}, {3, 4}, {4, 7}} {
		if err := j.Append(t.Context(), entries(b[0], b[1])); err != nil {
			t.Fatal(err)
		}
	}
	for after := range 8 {
		got := all(t, j, Cursor(after))
		if len(got) != 7-after || (len(got) > 0 && (number(&got[0].Entry) != after || got[0].Cursor != Cursor(after)+1)) {
			t.Errorf("behind %d: %v", after, got)
		}
	}
}

// TestUndecodable: what was written by something else is damage: at the start,
// and when a running journal reads it.
func TestUndecodable(t *testing.T) {
	t.Parallel()
	whole, err := encode(entries(0, 2), 0)
	if err != nil {
		t.Fatal(err)
	}
	for name, b := range map[string]filelog.Batch{
		"short":      {Body: whole.Body[:len(whole.Body)-1], Count: 2},
		"long":       {Body: append(append([]byte{}, whole.Body...), 0), Count: 2},
		"fewer":      {Body: whole.Body, Count: 3},
		"no entries": {Body: []byte{0xff}, Count: 1},
	} {
		fsys := disktest.New()
		j := openOn(t, fsys)
		if _, err := j.log.Append(t.Context(), b); err != nil {
			t.Fatal(err)
		}
		var last error
		for _, err := range j.All(0) {
			last = err
		}
		if _, err := j.Front(); !errors.Is(err, ErrDamaged) || !errors.Is(last, ErrDamaged) {
			t.Errorf("%s: read: %v, %v", name, last, err)
		}
		if err := j.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := tryOpen(fsys); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: open: %v", name, err)
		}
	}
}

// goldenName is a file that was written before the log was a package of its own.
const goldenName = "00000000000000000001.journal"

// golden is what it holds: four entries in three appends, and the mark of Close.
func golden() [][]Entry {
	bare := entry(3)
	bare.Digests, bare.KeyID, bare.RequestID = nil, "", ""
	return [][]Entry{{entry(0)}, {largestEntry(), entry(2)}, {bare}}
}

// TestGolden: files of earlier versions are read, and the same appends make the
// same bytes but for the random nonce and the checksums over it.
func TestGolden(t *testing.T) {
	t.Parallel()
	want, err := os.ReadFile(filepath.Join("testdata", goldenName))
	if err != nil {
		t.Fatal(err)
	}
	old := openOn(t, disktest.FromImage(map[string][]byte{goldenName: want}))
	fsys := disktest.New()
	j := openOn(t, fsys)
	var held []Entry
	for _, b := range golden() {
		held = append(held, b...)
		if err := j.Append(t.Context(), b); err != nil {
			t.Fatal(err)
		}
	}
	for i, r := range all(t, old, 0) {
		if diff := cmp.Diff(held[i], r.Entry); diff != "" || r.Cursor != Cursor(i)+1 {
			t.Errorf("entry %d at %d: %s", i, r.Cursor, diff)
		}
	}
	if n := old.Stats().Entries; n != uint64(len(held)) {
		t.Errorf("%d entries, want %d", n, len(held))
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	if got := fsys.Image()[goldenName]; !bytes.Equal(withoutNonce(got), withoutNonce(want)) {
		t.Errorf("other bytes:\n%x\nwant\n%x", got, want)
	}
}

// withoutNonce clears what differs from file to file: in the header of 32 bytes,
// and in that of 40 bytes before every body.
func withoutNonce(b []byte) []byte {
	b = bytes.Clone(b)
	clear(b[4:8])
	clear(b[24:32])
	for at := 32; at+40 <= len(b); at += 40 + int(binary.LittleEndian.Uint32(b[at+8:])) {
		clear(b[at+4 : at+8])
		clear(b[at+16 : at+24])
	}
	return b
}
