package journal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/warifu/warifu/sdk/go/shared/filelog"
	"github.com/warifu/warifu/sdk/go/shared/filelog/disktest"
)

// End closes the current file. Front returns the oldest file, however its entries were batched.
func TestFrontReturnsTheOldestFileWithItsCursors(t *testing.T) {
	t.Parallel()
	var absent *Journal
	if f, err := absent.Front(); f != nil || err != nil {
		t.Errorf("nil journal: Front = %v, %v, want nil, nil", f, err)
	}
	if err := absent.End(); !errors.Is(err, ErrBroken) {
		t.Errorf("nil journal: End = %v, want ErrBroken", err)
	}
	j := openOn(t, disktest.New())
	if f, err := j.Front(); f != nil || err != nil {
		t.Errorf("empty journal: Front = %v, %v, want nil, nil", f, err)
	}
	appendEach(t, j, 0, 1)
	if err := j.Append(t.Context(), entries(1, 4)); err != nil {
		t.Fatal(err)
	}
	if err := j.End(); err != nil {
		t.Fatal(err)
	}
	appendEach(t, j, 4, 5)
	f, err := j.Front()
	if err != nil || !f.Ended || len(f.Records) != 4 || f.ID == [16]byte{} {
		t.Fatalf("Front = %+v, %v, want an ended file with an ID and 4 records", f, err)
	}
	for i, r := range f.Records {
		if entryNumber(&r.Entry) != i || r.Cursor != Cursor(i)+1 {
			t.Errorf("record %d is entry %d at cursor %d, want entry %d at %d", i, entryNumber(&r.Entry), r.Cursor, i, i+1)
		}
	}
	if err := j.Remove(f.Records[3].Cursor); err != nil {
		t.Fatal(err)
	}
	wantEntryRange(t, j, 4, 5)
}

func TestReadingResumesInTheMiddleOfABatch(t *testing.T) {
	t.Parallel()
	j := openOn(t, disktest.New())
	for _, b := range [][2]int{{0, 3}, {3, 4}, {4, 7}} {
		if err := j.Append(t.Context(), entries(b[0], b[1])); err != nil {
			t.Fatal(err)
		}
	}
	for after := range 8 {
		got := readAll(t, j, Cursor(after))
		if len(got) != 7-after || (len(got) > 0 && (entryNumber(&got[0].Entry) != after || got[0].Cursor != Cursor(after)+1)) {
			t.Errorf("records after cursor %d = %v, want the last %d", after, got, 7-after)
		}
	}
}

func TestUndecodableBatchIsReportedAsCorruptOnReadAndOpen(t *testing.T) {
	t.Parallel()
	whole, err := encode(entries(0, 2), 0)
	if err != nil {
		t.Fatal(err)
	}
	for name, b := range map[string]filelog.Batch{
		"truncated":   {Body: whole.Body[:len(whole.Body)-1], Count: 2},
		"extra byte":  {Body: append(append([]byte{}, whole.Body...), 0), Count: 2},
		"wrong count": {Body: whole.Body, Count: 3},
		"garbage":     {Body: []byte{0xff}, Count: 1},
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
			t.Errorf("%s: All yielded %v and Front returned %v, want ErrDamaged from both", name, last, err)
		}
		if err := j.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := tryOpen(fsys); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: open = %v, want ErrDamaged", name, err)
		}
	}
}

// goldenName is a journal file that an earlier version wrote.
const goldenName = "00000000000000000001.journal"

// goldenBatches returns the golden file's four entries in three appends. The file
// also ends with the marker that Close writes.
func goldenBatches() [][]Entry {
	bare := entry(3)
	bare.Digests, bare.KeyID, bare.RequestID = nil, "", ""
	return [][]Entry{{entry(0)}, {largestEntry(), entry(2)}, {bare}}
}

// An old file is still readable, and the same appends produce the same bytes,
// except for the random nonce and the checksums that cover it.
func TestFileFormatMatchesTheGoldenFile(t *testing.T) {
	t.Parallel()
	want, err := os.ReadFile(filepath.Join("testdata", goldenName))
	if err != nil {
		t.Fatal(err)
	}
	old := openOn(t, disktest.FromImage(map[string][]byte{goldenName: want}))
	fsys := disktest.New()
	j := openOn(t, fsys)
	var appended []Entry
	for _, b := range goldenBatches() {
		appended = append(appended, b...)
		if err := j.Append(t.Context(), b); err != nil {
			t.Fatal(err)
		}
	}
	for i, r := range readAll(t, old, 0) {
		if diff := cmp.Diff(appended[i], r.Entry); diff != "" || r.Cursor != Cursor(i)+1 {
			t.Errorf("entry %d has cursor %d (want the index plus 1) and diff (-want +got):\n%s", i, r.Cursor, diff)
		}
	}
	if n := old.Stats().Entries; n != uint64(len(appended)) {
		t.Errorf("%d entries, want %d", n, len(appended))
	}
	if err := j.Close(); err != nil {
		t.Fatal(err)
	}
	if got := fsys.Image()[goldenName]; !bytes.Equal(withoutNonce(got), withoutNonce(want)) {
		t.Errorf("file bytes:\n%x\nwant\n%x", got, want)
	}
}

// withoutNonce zeroes the nonce and the checksums in the 32-byte file header and in
// each 40-byte batch header.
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
