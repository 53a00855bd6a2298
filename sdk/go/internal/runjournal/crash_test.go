package runjournal

import (
	"maps"
	"os"
	"reflect"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/warifu/warifu/sdk/go/shared/filelog/disktest"
	"github.com/warifu/warifu/sdk/go/shared/testseed"
)

// The journal logs each run of a handler. Ran ends a run with its completion, Void removes it, and
// Settled removes it once it is reconciled. After a crash, any other run has an unknown outcome.

// step holds the disk images from before, during and after one journal call, and the entries
// that must be pending before and after it.
type step struct {
	name          string
	images        []map[string][]byte // one for each sync
	before, after []Entry
}

// recordSteps performs every journal operation, across several log files.
func recordSteps(t *testing.T) (steps []step) {
	t.Helper()
	fsys := disktest.New()
	j := openOn(t, fsys)
	before := []Entry{}
	do := func(name string, after []Entry, call func()) {
		t.Helper()
		s := step{name: name, images: []map[string][]byte{fsys.Image()}, before: before, after: after}
		fsys.Inject(func(op, _ string) error {
			if op == "sync" {
				s.images = append(s.images, fsys.Image())
			}
			return nil
		})
		call()
		s.images, before = append(s.images, fsys.Image()), after
		steps = append(steps, s)
	}
	var a, b, c *Handle
	do("begin 0", []Entry{unknownOutcomeEntry(0)}, func() { a = begin(t, j, 0) })
	do("begin 1", []Entry{unknownOutcomeEntry(0), unknownOutcomeEntry(1)}, func() { b = begin(t, j, 1) })
	do("ran 1", []Entry{unknownOutcomeEntry(0), completedEntry(1, 50)}, func() { must(t, b.Ran(completion(1, 50))) })
	do("begin 2", []Entry{unknownOutcomeEntry(0), completedEntry(1, 50), unknownOutcomeEntry(2)}, func() { c = begin(t, j, 2) })
	do("void 2", []Entry{unknownOutcomeEntry(0), completedEntry(1, 50)}, func() { must(t, c.Void()) })
	do("begin 3", []Entry{unknownOutcomeEntry(0), completedEntry(1, 50), unknownOutcomeEntry(3)}, func() { c = begin(t, j, 3) })
	do("unknown 3", []Entry{unknownOutcomeEntry(0), completedEntry(1, 50), unknownOutcomeEntry(3)}, func() { must(t, c.Unknown()) })
	do("settle 1 and 3", []Entry{unknownOutcomeEntry(0)}, func() {
		_, mark := allPending(t, j)
		must(t, j.Settled(mark))
	})
	must(t, j.log.End())
	do("begin 4, in the next file", []Entry{unknownOutcomeEntry(0), unknownOutcomeEntry(4)}, func() { b = begin(t, j, 4) })
	do("ran 4", []Entry{unknownOutcomeEntry(0), completedEntry(4, 40)}, func() { must(t, b.Ran(completion(4, 40))) })
	do("compact", []Entry{unknownOutcomeEntry(0), completedEntry(4, 40)}, func() {
		j.compactBatch(j.mu.last)
		must(t, j.trim())
	})
	do("ran 0", []Entry{completedEntry(0, 10), completedEntry(4, 40)}, func() { must(t, a.Ran(completion(0, 10))) })
	do("settle 0", []Entry{completedEntry(4, 40)}, func() {
		_, mark, err := j.Pending(Mark{}, 1)
		must(t, err)
		must(t, j.Settled(mark))
	})
	do("settle 4", []Entry{}, func() {
		_, mark := allPending(t, j)
		must(t, j.Settled(mark))
	})
	do("close", []Entry{}, func() { must(t, j.Close()) })
	return steps
}

// forEachCrashImage visits the files that a crash during the step could leave: the data written
// between two images is cut at every stride-th byte, and no file is removed yet. A cut of -1 is a
// whole image.
func (s *step) forEachCrashImage(from, stride int, visit func(cut int, files map[string][]byte)) {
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

// The reopened journal must also accept and keep a new run.
func TestCrashAtAnyByteLeavesTheStateBeforeOrAfterTheCall(t *testing.T) {
	t.Parallel()
	from, stride := int(testseed.New(t)%3), 3
	if os.Getenv("WARIFU_SOAK") != "" {
		from, stride = 0, 1
	}
	t.Logf("from byte %d, every %d", from, stride)
	for _, s := range recordSteps(t) {
		// check reopens the files. The pending entries must equal s.before or also.
		check := func(cut int, files map[string][]byte, also []Entry) {
			t.Helper()
			fsys := disktest.FromImage(files)
			j := openOn(t, fsys)
			got, mark := allPending(t, j)
			if !equalEntries(got, s.before) && !equalEntries(got, also) {
				t.Fatalf("%s, cut at %d: pending entries match neither the state before nor after (-before +got):\n%s", s.name, cut, cmp.Diff(s.before, got))
			}
			must(t, begin(t, j, 77).Ran(completion(77, 3)))
			must(t, j.Settled(mark))
			must(t, j.Close())
			j = openOn(t, fsys)
			wantPending(t, j, completedEntry(77, 3))
			must(t, j.Close())
		}
		check(-1, s.images[0], s.before)
		s.forEachCrashImage(from, stride, func(cut int, files map[string][]byte) { check(cut, files, s.after) })
		s.before = s.after // once the call has returned, only its result is allowed
		check(-1, s.images[len(s.images)-1], s.after)
	}
}

func equalEntries(a, b []Entry) bool {
	return slices.EqualFunc(a, b, func(x, y Entry) bool { return reflect.DeepEqual(x, y) })
}
