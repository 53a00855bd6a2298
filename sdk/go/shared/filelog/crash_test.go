package filelog

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/warifu/warifu/sdk/go/shared/filelog/disktest"
	"github.com/warifu/warifu/sdk/go/shared/testseed"
)

// fileAroundLastWrite returns a log's only file with three records, and again after one
// more write of two records.
func fileAroundLastWrite(t *testing.T) (name string, before, after []byte) {
	t.Helper()
	fsys := disktest.New()
	l := openLog(t, fsys)
	appendEach(t, l, 0, 3)
	name = segmentName(1)
	before = fsys.Image()[name]
	if err := appendBatch(t, l, 3, 5); err != nil {
		t.Fatal(err)
	}
	return name, before, fsys.Image()[name]
}

// The last write is corrupted in several ways at every offset. The log must then open
// with the earlier records, and accept new ones.
func TestTornLastWriteKeepsEarlierRecords(t *testing.T) {
	t.Parallel()
	name, before, after := fileAroundLastWrite(t)
	tail := len(after) - len(before)
	for cut := range tail + 1 {
		at := len(before) + cut
		for shape, torn := range map[string][]byte{
			"truncated":   after[:at],
			"zeros":       append(slices.Clone(after[:at]), make([]byte, tail-cut)...),
			"hole":        append(append(slices.Clone(before), make([]byte, cut)...), after[at:]...),
			"garbage":     append(slices.Clone(after[:at]), bytes.Repeat([]byte{0x66, 0x4a, 0x75, 0x57}, 20)...),
			"flipped bit": flipBit(after, min(at, len(after)-1)),
		} {
			want := 3 // or all 5, if the last write happens to be intact
			if bytes.HasPrefix(torn, after) {
				want = 5
			}
			fsys := disktest.FromImage(map[string][]byte{name: torn})
			l, err := tryOpen(fsys)
			if err != nil {
				t.Fatalf("%s at %d: %v", shape, cut, err)
			}
			requireRecords(t, l, 0, want)
			appendEach(t, l, want, want+1)
			if err := l.Close(); err != nil {
				t.Fatal(err)
			}
			requireRecords(t, openLog(t, fsys), 0, want+1)
		}
	}
}

func flipBit(b []byte, at int) []byte {
	b = slices.Clone(b)
	b[at] ^= 0x10
	return b
}

// A group is several appends with one sync. An intact append after the tear in the same
// group does not prove that the torn one was durable, so it is no sign of corruption.
func TestLogOpensAfterATearInsideTheLastGroup(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	l := openLog(t, fsys)
	appendInTwoGroups(t, l, fsys, 3) // a group of one append, then a group of two
	after := fsys.Image()[segmentName(1)]
	var lastGroupOffset int64
	if _, err := scanConfig.scan(after, func(f *frame) error { lastGroupOffset = f.durable; return nil }); err != nil {
		t.Fatal(err)
	}
	for at := int(lastGroupOffset); at < len(after); at++ {
		reopened, err := tryOpen(disktest.FromImage(map[string][]byte{segmentName(1): flipBit(after, at)}))
		if err != nil {
			t.Fatalf("open with a flipped bit at %d: %v", at, err)
		}
		if got := readAll(t, reopened, 0); len(got) < 1 || len(got) > 3 {
			t.Errorf("flipped bit at %d: %d records, want 1 to 3", at, len(got))
		}
		_ = reopened.Close()
	}
}

// A crash tears the header of the second file. Records and cursors must continue, even
// if that file is the only one left.
func TestLogContinuesAfterATornFileHeader(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	l := openLog(t, fsys)
	for n := 0; l.Stats().Segments < 2; n++ {
		appendEach(t, l, n, n+1)
	}
	held := int(l.Stats().Records) - 1 // the last one is in the second file
	image := fsys.Image()
	second := segmentName(Cursor(held) + 1)
	for size := range headerBytes + 1 {
		for shape, head := range map[string][]byte{"short": image[second][:size], "zeros": make([]byte, size)} {
			torn := maps.Clone(image)
			torn[second] = head
			reopened, err := tryOpen(disktest.FromImage(torn))
			if err != nil {
				t.Fatalf("%s, %d bytes: %v", shape, size, err)
			}
			appendEach(t, reopened, held, held+1)
			requireRecords(t, reopened, 0, held+1)
			_ = reopened.Close()
			reopened, err = tryOpen(disktest.FromImage(map[string][]byte{second: head}))
			if err != nil {
				t.Fatalf("only file: %s, %d bytes: %v", shape, size, err)
			}
			appendEach(t, reopened, 0, 1)
			if got := readAll(t, reopened, 0); len(got) != 1 || got[0].cursor != Cursor(held)+1 {
				t.Fatalf("only file: %s, %d bytes: records %v, want one at cursor %d", shape, size, got, held+1)
			}
			_ = reopened.Close()
		}
	}
}

// closedLogFiles returns the files of a cleanly closed log, their sorted names, and the
// number of records. There are at least three files.
func closedLogFiles(t *testing.T) (files map[string][]byte, names []string, held int) {
	t.Helper()
	fsys := disktest.New()
	l := openLog(t, fsys)
	for held < 2 || l.Stats().Segments < 3 {
		appendEach(t, l, held, held+1)
		held++
	}
	appendEach(t, l, held, held+2)
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	files = fsys.Image()
	return files, slices.Sorted(maps.Keys(files)), held + 2
}

func TestOpenDetectsAFlippedBitAndLeavesTheFilesUnchanged(t *testing.T) {
	t.Parallel()
	files, names, held := closedLogFiles(t)
	last := names[len(names)-1]
	from, stride := int(testseed.New(t)%3), 3
	if os.Getenv("WARIFU_SOAK") != "" {
		from, stride = 0, 1
	}
	t.Logf("from byte %d, every %d", from, stride)
	for _, name := range names {
		for at := from; at < len(files[name]); at += stride {
			damaged := maps.Clone(files)
			damaged[name] = flipBit(files[name], at)
			fsys := disktest.FromImage(damaged)
			l, err := tryOpen(fsys)
			if name == last && at >= len(files[name])-frameHeaderBytes {
				// This is the empty frame that Close writes. Losing it loses no record.
				if err != nil {
					t.Fatalf("%s at %d: %v", name, at, err)
				}
				requireRecords(t, l, 0, held)
				_ = l.Close()
				continue
			}
			if !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), name) {
				t.Fatalf("%s at %d: error = %v, want ErrDamaged naming the file", name, at, err)
			}
			if !maps.EqualFunc(fsys.Image(), damaged, bytes.Equal) {
				t.Fatalf("%s at %d: opening modified the corrupt files", name, at)
			}
		}
	}
}

func TestOpenRejectsTruncatedMissingOrForeignFiles(t *testing.T) {
	t.Parallel()
	files, names, _ := closedLogFiles(t)
	for size := range files[names[0]] {
		damaged := maps.Clone(files)
		damaged[names[0]] = files[names[0]][:size]
		if _, err := tryOpen(disktest.FromImage(damaged)); !errors.Is(err, ErrDamaged) {
			t.Fatalf("first file truncated to %d bytes: %v, want ErrDamaged", size, err)
		}
	}
	for name, edit := range map[string]func(map[string][]byte){
		"middle file missing":          func(m map[string][]byte) { delete(m, names[1]) },
		"extra byte in the first file": func(m map[string][]byte) { m[names[0]] = append(slices.Clone(m[names[0]]), 0) },
		"two files swapped": func(m map[string][]byte) {
			m[names[0]], m[names[1]] = m[names[1]], m[names[0]]
		},
		"file name is not a number": func(m map[string][]byte) { m["x"+segmentSuffix] = nil },
		"file name is not padded":   func(m map[string][]byte) { m["7"+segmentSuffix] = nil },
	} {
		damaged := maps.Clone(files)
		edit(damaged)
		if _, err := tryOpen(disktest.FromImage(damaged)); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: error = %v, want ErrDamaged", name, err)
		}
	}
	newer := maps.Clone(files)
	newer[names[0]] = withNewerVersion(newer[names[0]])
	if _, err := tryOpen(disktest.FromImage(newer)); !errors.Is(err, errVersion) || errors.Is(err, ErrDamaged) {
		t.Errorf("newer format version: error = %v, want errVersion and not ErrDamaged", err)
	}
}

func TestReadDetectsCorruptionOfAnOpenLog(t *testing.T) {
	t.Parallel()
	for name, edit := range map[string]func([]byte) []byte{
		"last bit flipped":        func(b []byte) []byte { return flipBit(b, len(b)-1) },
		"last byte missing":       func(b []byte) []byte { return b[:len(b)-1] },
		"only the header is left": func(b []byte) []byte { return b[:headerBytes] },
	} {
		fsys := disktest.New()
		l := openLog(t, fsys)
		appendEach(t, l, 0, 3)
		fsys.Edit(segmentName(1), edit)
		var last error
		for _, err := range l.All(0) {
			last = err
		}
		if !errors.Is(last, ErrDamaged) {
			t.Errorf("%s: last error = %v, want ErrDamaged", name, last)
		}
	}
}
