package runjournal

import (
	"errors"
	"math/rand/v2"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/warifu/warifu/sdk/go/shared/filelog"
	"github.com/warifu/warifu/sdk/go/shared/filelog/disktest"
	"github.com/warifu/warifu/sdk/go/shared/testseed"
)

// The journal logs each run of a handler that the server has not seen. Ran ends a run with its
// completion, Unknown without an outcome, and Void as having had no effect. An ended run that was
// not voided is pending until it is reconciled with the server, and Settled then removes it.

// Compaction moves open and unreconciled runs to the end of the log, so that they do not keep
// later files from being deleted. The moved runs must survive a crash.
func TestCompactionBoundsTheLogAndKeepsOldRuns(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	rng := rand.New(rand.NewPCG(seed, 0))
	fsys := disktest.New()
	j := openOn(t, fsys)
	// Runs 0 and 3 stay open, and runs 1 and 2 stay pending, while later runs come and go.
	long := begin(t, j, 0)
	must(t, begin(t, j, 1).Ran(completion(1, 20_000)))
	must(t, begin(t, j, 2).Unknown())
	void := begin(t, j, 3)
	moved, runs := 0, 310
	if os.Getenv("WARIFU_SOAK") != "" {
		runs = 5000
	}
	for n := 10; n < runs; n++ {
		before := j.mu.list[0].at // the log position of the oldest run
		must(t, begin(t, j, n).Ran(completion(n, 1000)))
		entries, mark, err := j.Pending(Mark{}, 10)
		must(t, err)
		must(t, j.Settled(mark.Of(len(entries)-1))) // settles only the newest run
		if j.mu.list[0].at > before {
			moved++
		}
		if j.log.Stats().Bytes > compactThreshold(BytesMin)+4096 {
			t.Fatalf("the log has %d bytes, want at most the compaction threshold plus 4096", j.log.Stats().Bytes)
		}
		if n%100 == 0 { // after a crash, an open run has an unknown outcome
			again := openOn(t, fsys.Crash(rng))
			wantPending(t, again, unknownOutcomeEntry(0), completedEntry(1, 20_000), unknownOutcomeEntry(2), unknownOutcomeEntry(3))
			must(t, again.Close())
		}
	}
	if moved < 2 {
		t.Errorf("compaction moved the oldest run %d times, want at least 2", moved)
	}
	// The handles of the moved runs still work.
	must(t, long.Ran(completion(0, 100)))
	must(t, void.Void())
	must(t, j.Close())
	j = openOn(t, fsys)
	wantPending(t, j, completedEntry(0, 100), completedEntry(1, 20_000), unknownOutcomeEntry(2))
	_, mark := allPending(t, j)
	must(t, j.Settled(mark))
	must(t, j.Close())
	wantPending(t, openOn(t, fsys))
}

// The test stops halfway through Begin: run 0 is in the log, but the index does not have its
// position yet.
func TestTrimKeepsARunWhoseBeginIsInFlight(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	j := openOn(t, fsys)
	it := &item{entry: unknownOutcomeEntry(0)}
	rec, err := j.reserve(it)
	must(t, err)
	_, err = j.log.Append(background, filelog.Batch{Body: rec, Count: 1, Oldest: filelog.Never})
	must(t, err)
	must(t, begin(t, j, 1).Void())
	must(t, j.trim())
	wantPending(t, openOn(t, disktest.FromImage(fsys.Image())), unknownOutcomeEntry(0))
}

func TestFullDiskAtCompactionLosesNoRun(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	j := openOn(t, fsys)
	begin(t, j, 0)
	n := 1
	for ; j.log.Stats().Bytes < compactThreshold(BytesMin)-200; n++ {
		must(t, begin(t, j, n).Void())
	}
	fsys.Inject(func(op, _ string) error {
		if op == "write" || op == "create" {
			return syscall.ENOSPC
		}
		return nil
	})
	for range 5 {
		if _, err := j.Begin(t.Context(), sampleRun(n)); !errors.Is(err, ErrFull) {
			t.Errorf("Begin on a full disk = %v, want ErrFull", err)
		}
	}
	fsys.Inject(nil)
	begin(t, j, n)
	wantPending(t, openOn(t, disktest.FromImage(fsys.Image())), unknownOutcomeEntry(0), unknownOutcomeEntry(n))
}

// The journal is so small that it constantly refuses runs and compacts. After a crash, every
// run that was not voided must have been reconciled or still be pending.
func TestConcurrentRunsAndReconciliationLoseNoRun(t *testing.T) {
	t.Parallel()
	const callers, each = 8, 60
	seed := testseed.New(t)
	fsys := disktest.New()
	j := openOn(t, fsys)
	var mu sync.Mutex
	want, seen := map[string]Entry{}, map[string]Entry{}
	reconcile := func(j *Journal, most int) {
		entries, mark, err := j.Pending(Mark{}, most)
		if err != nil {
			t.Error(err)
		}
		for _, e := range entries {
			seen[e.EventID] = e
		}
		if err := j.Settled(mark); err != nil {
			t.Error(err)
		}
	}
	var writers, reader sync.WaitGroup
	stop := make(chan struct{})
	reader.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
				reconcile(j, 20)
			}
		}
	})
	for c := range callers {
		rng := rand.New(rand.NewPCG(seed, uint64(c)))
		writers.Go(func() {
			for i := range each {
				n := c*each + i
				e := recordRandomRun(t, j, n, rng)
				mu.Lock()
				if e != nil {
					want[e.EventID] = *e
				}
				mu.Unlock()
			}
		})
	}
	writers.Wait()
	close(stop)
	reader.Wait()
	after := openOn(t, fsys.Crash(rand.New(rand.NewPCG(seed, 99))))
	reconcile(after, 1<<20)
	if diff := cmp.Diff(want, seen); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if s := j.Stats(); s.Open != 0 || s.Bytes > BytesMin {
		t.Errorf("stats = %+v, want no open run and at most BytesMin bytes", s)
	}
}

// recordRandomRun begins run n, retrying while the journal is full, and ends it in a random way.
// It returns the entry that should be pending, or nil for a voided run.
func recordRandomRun(t *testing.T, j *Journal, n int, rng *rand.Rand) *Entry {
	t.Helper()
	o, err := j.Begin(background, sampleRun(n))
	for ; errors.Is(err, ErrFull); o, err = j.Begin(background, sampleRun(n)) {
	}
	if err != nil {
		t.Error(err)
		return nil
	}
	e := unknownOutcomeEntry(n)
	switch rng.IntN(3) {
	case 0:
		err = o.Void()
		if err == nil {
			return nil
		}
	case 1:
		err = o.Unknown()
	default:
		e, err = completedEntry(n, 200), o.Ran(completion(n, 200))
	}
	if err != nil {
		t.Error(err)
	}
	return &e
}

// Compaction copies runs from the index and then deletes their old records. If the index lagged
// behind a written end record, compaction would lose an acknowledged completion.
func TestIndexHasEveryWrittenCompletion(t *testing.T) {
	t.Parallel()
	j := openOn(t, disktest.New())
	for n := range 10 {
		h := begin(t, j, n)
		begunAt := j.mu.last
		var observers sync.WaitGroup
		for range 3 {
			observers.Go(func() {
				for written := false; !written && !t.Failed(); {
					j.mu.Lock()
					if written = j.mu.last > begunAt; written && !h.item.entry.Ran {
						t.Error("the end record is written, but the index has no completion")
					}
					// Long waits make a Mutex fair, so an observer runs whenever Ran unlocks it.
					time.Sleep(time.Millisecond)
					j.mu.Unlock()
				}
			})
		}
		if err := h.Ran(completion(n, 10)); err != nil {
			t.Error(err)
		}
		observers.Wait()
	}
	must(t, j.Close())
}
