package pebble

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
)

// A record can be in the active memtable, in a frozen one that awaits its flush, or in the engine.
func TestRecordsAreReadableInMemtablesAndInTheEngine(t *testing.T) {
	t.Parallel()
	faults := newFSFaults()
	s := mustOpen(t, Config{FS: errorfs.Wrap(vfs.NewMem(), faults), Clock: storagetest.NewClock(epoch).Now, MemTableBytes: 1 << 20})
	big := claim.Completion{Outcome: claim.Succeeded, Body: make([]byte, inlineBodyMax+1)}.Summed()
	insertMany(t, s, "a", 40)
	flushAll(t, s) // all 40 are in the engine
	gate := faults.block(createsFlushFile)
	changed := map[string]claim.Record{}
	changeAndInsert := func(n int) {
		for i := n; i < 40; i += 3 {
			rec := s.mustGet(t, fmt.Sprintf("a-%d", i))
			rec = mustTransition(t, s, []claim.TransitionKind{claim.Complete, claim.Release}[i%2], rec, []*claim.Completion{&big, nil}[i%2])
			changed[rec.Key.EventID] = rec
		}
		insertMany(t, s, fmt.Sprintf("n%d", n), 10)
	}
	freeze := func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.freeze()
	}
	changeAndInsert(0)
	freeze()
	changeAndInsert(1)
	freeze()
	changeAndInsert(2)
	check := func(where string) {
		t.Helper()
		for event, want := range changed {
			if got := s.mustGet(t, event); !storagetest.SameRecord(want, got) {
				t.Errorf("%s: %s is %+v, want %+v", where, event, got, want)
			}
		}
		var scanned []string
		if err := s.Scan(context.Background(), func(k claim.Key) error { scanned = append(scanned, k.EventID); return nil }); err != nil {
			t.Fatal(err)
		}
		listed := listAll(t, s, 7)
		// There are 40 original records, and 10 more from each changeAndInsert.
		if len(scanned) != 70 || !slices.Equal(scanned, listed) || !slices.IsSorted(listed) {
			t.Errorf("%s: %d scanned, %d listed, want 70 in order", where, len(scanned), len(listed))
		}
	}
	check("in memory")
	faults.stop()
	close(gate)
	flushAll(t, s)
	check("in the engine")
}

func (s *Store) mustGet(t *testing.T, event string) claim.Record {
	t.Helper()
	found, err := s.Get(context.Background(), []claim.Key{testRequest(event, claim.AttemptID{}).Key})
	if err != nil || found[0].Record.State == claim.Absent {
		t.Fatalf("%s: %+v, %v", event, found, err)
	}
	return found[0].Record
}

func listAll(t *testing.T, s *Store, limit int) (events []string) {
	t.Helper()
	l := storage.List{Tenant: 1, Limit: limit}
	for {
		page, err := s.List(context.Background(), l)
		if err != nil {
			t.Fatal(err)
		}
		for i := range page.Records {
			events = append(events, page.Records[i].Key.EventID)
		}
		if l.Cursor = page.Cursor; l.Cursor == nil {
			return events
		}
	}
}

func TestSweptRecordsStayDeletedBeforeAndAfterAFlush(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: clock.Now})
	insertMany(t, s, "a", 30)
	clock.Advance(claim.DefaultPolicy().Retention + s.cfg.SweepGrace + time.Hour)
	insertMany(t, s, "b", 5)
	if n := sweepAll(t, s, 7); n != 30 {
		t.Fatalf("%d deleted, want 30", n)
	}
	for range 2 {
		if got := listAll(t, s, 100); len(got) != 5 {
			t.Fatalf("%d records are left, want 5", len(got))
		}
		flushAll(t, s)
	}
	if n := countKeys(t, s, expiryPrefix); n != 1 {
		t.Fatalf("%d index entries are left, want 1 for the 5 remaining records", n)
	}
}

func TestFailingFlushesRejectWritesOnceMemoryIsFullAndLoseNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		faults := newFSFaults()
		s := mustOpen(t, Config{FS: errorfs.Wrap(vfs.NewMem(), faults), Clock: time.Now})
		faults.fail(createsFlushFile)
		accepted := 0
		var err error
		for accepted < 10_000 && err == nil {
			_, err = s.InsertOrGet(context.Background(), []claim.Request{testRequest(fmt.Sprintf("k-%d", accepted), claim.AttemptID{1})})
			if err == nil {
				accepted++
			}
		}
		if !errors.Is(err, storage.ErrUnavailable) {
			t.Fatalf("after %d claims: %v, want ErrUnavailable", accepted, err)
		}
		// A claim takes less than 300 bytes of a memtable.
		if least := frozenMax * int(s.cfg.MemTableBytes) / 300; accepted < least {
			t.Errorf("only %d claims were accepted, want at least %d", accepted, least)
		}
		if rec := s.mustGet(t, "k-0"); rec.AttemptID != (claim.AttemptID{1}) {
			t.Errorf("record = %+v, want the first attempt", rec)
		}
		faults.stop()
		time.Sleep(flushRetry)
		synctest.Wait()
		insertMany(t, s, "after", 10)
		for i := range accepted {
			s.mustGet(t, fmt.Sprintf("k-%d", i))
		}
	})
}

func TestWritersWaitWhileMemoryIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		faults := newFSFaults()
		s := mustOpen(t, Config{FS: errorfs.Wrap(vfs.NewMem(), faults), Clock: time.Now})
		gate := faults.block(createsFlushFile)
		done := make(chan struct{})
		go func() {
			defer close(done)
			insertMany(t, s, "a", (frozenMax+2)*claim.BatchItemsMax) // each batch fills a memtable
		}()
		synctest.Wait()
		select {
		case <-done:
			t.Fatal("the writer did not wait for the blocked flush")
		default:
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := s.InsertOrGet(ctx, []claim.Request{testRequest("impatient", claim.AttemptID{1})})
		if !errors.Is(err, storage.ErrUnavailable) {
			t.Errorf("claim that timed out while memory was full = %v, want ErrUnavailable", err)
		}
		faults.stop()
		close(gate)
		<-done
		for i := 0; i < 2000; i += 97 {
			s.mustGet(t, fmt.Sprintf("a-%d", i))
		}
	})
}

// flushLimiter allows n flushes to start, and fails the rest.
type flushLimiter struct {
	mu sync.Mutex
	n  int
}

func (v *flushLimiter) String() string { return "flushLimiter" }

func (v *flushLimiter) MaybeError(op errorfs.Op) error {
	if !createsFlushFile(op) {
		return nil
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.n--; v.n < 0 {
		return errors.New("no more tables")
	}
	return nil
}

func (v *flushLimiter) set(n int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.n = n
}

// Recovery replays several memtables and log segments, whichever were flushed before the
// crash. It may itself fail between any two tables.
func TestInterruptedRecoveryOfSeveralMemtablesLosesNothing(t *testing.T) {
	t.Parallel()
	for flushed := range frozenMax {
		synctest.Test(t, func(t *testing.T) {
			limiter := &flushLimiter{n: 1} // opening takes one
			fs := crashdisk.New()
			s := mustOpen(t, Config{FS: errorfs.Wrap(fs, limiter), Clock: time.Now})
			limiter.set(0)
			n := fillMemory(t, s)
			limiter.set(flushed)
			time.Sleep(flushRetry)
			synctest.Wait()
			fs = fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 0, RNG: testRng()})
			// Allow recovery to write one more table at each try, until it succeeds.
			for tables := 0; ; tables++ {
				limiter.set(tables)
				s, err := Open(withSmallBuffers(Config{Dir: "store", FS: errorfs.Wrap(fs, limiter), Clock: time.Now}))
				if err != nil {
					if tables > frozenMax+2 || !strings.Contains(err.Error(), "no more tables") {
						t.Fatalf("%d flushed, %d tables: %v", flushed, tables, err)
					}
					continue
				}
				if got := listAll(t, s, 500); len(got) != n {
					t.Errorf("%d flushed, %d tables: %d records, want %d", flushed, tables, len(got), n)
				}
				if err := s.Close(); err != nil {
					t.Fatal(err)
				}
				break
			}
		})
	}
}

// fillMemory claims until no memtable may be frozen any more, and returns how
// many claims that took.
func fillMemory(t *testing.T, s *Store) (n int) {
	t.Helper()
	for {
		s.mu.Lock()
		full := len(s.mu.memtables.frozen) == frozenMax
		s.mu.Unlock()
		if full {
			return n
		}
		insertMany(t, s, fmt.Sprintf("k%d", n), 20)
		n += 20
	}
}

// A later start could mistake an old segment for the newest.
func TestOpenRemovesTheSegmentsOfThePreviousLog(t *testing.T) {
	t.Parallel()
	fs := vfs.NewMem()
	for n := range uint64(3) {
		s := mustOpen(t, Config{FS: fs, Clock: storagetest.NewClock(epoch).Now})
		insertMany(t, s, fmt.Sprint(n), 20)
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	s := mustOpen(t, Config{FS: fs, Clock: storagetest.NewClock(epoch).Now})
	got, err := segments(fs, "store")
	if err != nil || len(got) != 1 || got[0] != s.wal.mu.cur.number {
		t.Fatalf("segments = %v, want only the current one, %d; error %v", got, s.wal.mu.cur.number, err)
	}
}

func TestScanDuringWritesSeesEachExistingKeyOnceInOrder(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now})
	insertMany(t, s, "old", 200)
	var wg sync.WaitGroup
	stop := make(chan struct{})
	wg.Go(func() {
		rng := rand.New(rand.NewPCG(1, 1))
		for i := 0; ; i++ {
			select {
			case <-stop:
				return
			default:
			}
			insertMany(t, s, fmt.Sprintf("new%d", i), 20)
			rec := s.mustGet(t, fmt.Sprintf("old-%d", rng.IntN(200)))
			if rec.State == claim.InProgress {
				mustTransition(t, s, claim.Release, rec, nil)
			}
		}
	})
	for range 40 {
		var keys []string
		if err := s.Scan(context.Background(), func(k claim.Key) error { keys = append(keys, k.EventID); return nil }); err != nil {
			t.Fatal(err)
		}
		old := 0
		for i, k := range keys {
			if strings.HasPrefix(k, "old-") {
				old++
			}
			if i > 0 && keys[i-1] >= k {
				t.Fatalf("%s comes after %s", k, keys[i-1])
			}
		}
		if old != 200 {
			t.Fatalf("%d of 200 old keys were seen", old)
		}
	}
	close(stop)
	wg.Wait()
}
