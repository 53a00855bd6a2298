package runjournal

import (
	"maps"
	"os"
	"reflect"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/warifu/warifu/internal/filelog/disktest"
	"github.com/warifu/warifu/storage/storagetest/testseed"
)

// step is what a journal had on disk before, during and after one call, and what has
// to be pending before and after it.
type step struct {
	name    string
	images  []map[string][]byte // one for each sync
	was, is []Entry
}

// history calls everything there is, over several files.
func history(t *testing.T) (steps []step) {
	t.Helper()
	fsys := disktest.New()
	j := openOn(t, fsys)
	was := []Entry{}
	do := func(name string, is []Entry, call func()) {
		t.Helper()
		s := step{name: name, images: []map[string][]byte{fsys.Image()}, was: was, is: is}
		fsys.Inject(func(op, _ string) error {
			if op == "sync" {
				s.images = append(s.images, fsys.Image())
			}
			return nil
		})
		call()
		s.images, was = append(s.images, fsys.Image()), is
		steps = append(steps, s)
	}
	var a, b, c *Handle
	do("begin 0", []Entry{mayHaveRun(0)}, func() { a = begin(t, j, 0) })
	do("begin 1", []Entry{mayHaveRun(0), mayHaveRun(1)}, func() { b = begin(t, j, 1) })
	do("ran 1", []Entry{mayHaveRun(0), ran(1, 50)}, func() { must(t, b.Ran(completion(1, 50))) })
	do("begin 2", []Entry{mayHaveRun(0), ran(1, 50), mayHaveRun(2)}, func() { c = begin(t, j, 2) })
	do("void 2", []Entry{mayHaveRun(0), ran(1, 50)}, func() { must(t, c.Void()) })
	do("begin 3", []Entry{mayHaveRun(0), ran(1, 50), mayHaveRun(3)}, func() { c = begin(t, j, 3) })
	do("unknown 3", []Entry{mayHaveRun(0), ran(1, 50), mayHaveRun(3)}, func() { must(t, c.Unknown()) })
	do("settle 1 and 3", []Entry{mayHaveRun(0)}, func() {
		_, mark := pending(t, j)
		must(t, j.Settled(mark))
	})
	must(t, j.log.End())
	do("begin 4, in the next file", []Entry{mayHaveRun(0), mayHaveRun(4)}, func() { b = begin(t, j, 4) })
	do("ran 4", []Entry{mayHaveRun(0), ran(4, 40)}, func() { must(t, b.Ran(completion(4, 40))) })
	do("move", []Entry{mayHaveRun(0), ran(4, 40)}, func() {
		j.compactBatch(j.mu.last)
		must(t, j.trim())
	})
	do("ran 0", []Entry{ran(0, 10), ran(4, 40)}, func() { must(t, a.Ran(completion(0, 10))) })
	do("settle 0", []Entry{ran(4, 40)}, func() {
		_, mark, err := j.Pending(Mark{}, 1)
		must(t, err)
		must(t, j.Settled(mark))
	})
	do("settle 4", []Entry{}, func() {
		_, mark := pending(t, j)
		must(t, j.Settled(mark))
	})
	do("close", []Entry{}, func() { must(t, j.Close()) })
	return steps
}

// torn are the files after a crash between two of a step's images: what one wrote is
// cut at a byte, every third one in the short form, and none is removed yet.
func (s *step) torn(from, stride int, visit func(cut int, files map[string][]byte)) {
	for i, after := range s.images[1:] {
		before := s.images[i]
		for name, b := range after {
			for cut := len(before[name]) + from; cut < len(b); cut += stride {
				files := maps.Clone(before)
				files[name] = b[:cut]
				visit(cut, files)
			}
		}
		visit(-1, after)
	}
}

// TestEveryByte: after a crash at any byte of any call, what is pending is what was
// before the call or after it, and the journal goes on from there.
func TestEveryByte(t *testing.T) {
	t.Parallel()
	from, stride := int(testseed.New(t)%3), 3
	if os.Getenv("WARIFU_SOAK") != "" {
		from, stride = 0, 1
	}
	t.Logf("from byte %d, every %d", from, stride)
	for _, s := range history(t) {
		check := func(cut int, files map[string][]byte, also []Entry) {
			t.Helper()
			fsys := disktest.FromImage(files)
			j := openOn(t, fsys)
			got, mark := pending(t, j)
			if !same(got, s.was) && !same(got, also) {
				t.Fatalf("%s, cut at %d:\n%s", s.name, cut, cmp.Diff(s.was, got))
			}
			must(t, begin(t, j, 77).Ran(completion(77, 3)))
			must(t, j.Settled(mark))
			must(t, j.Close())
			j = openOn(t, fsys)
			wantPending(t, j, ran(77, 3))
			must(t, j.Close())
		}
		check(-1, s.images[0], s.was)
		s.torn(from, stride, func(cut int, files map[string][]byte) { check(cut, files, s.is) })
		s.was = s.is
		check(-1, s.images[len(s.images)-1], s.is)
	}
}

func same(a, b []Entry) bool {
	return slices.EqualFunc(a, b, func(x, y Entry) bool { return reflect.DeepEqual(x, y) })
}
