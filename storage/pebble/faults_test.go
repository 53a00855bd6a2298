package pebble

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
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

// fsFaults fails or blocks the file operations that match.
type fsFaults struct {
	mu    sync.Mutex
	match func(errorfs.Op) bool // nil: none
	gate  chan struct{}
	hit   chan struct{} // signaled when an operation matches
	err   error
}

func (v *fsFaults) String() string { return "fsFaults" }

func (v *fsFaults) MaybeError(op errorfs.Op) error {
	v.mu.Lock()
	matches := v.match != nil && v.match(op)
	gate, err := v.gate, v.err
	v.mu.Unlock()
	if !matches {
		return nil
	}
	select {
	case v.hit <- struct{}{}:
	default:
	}
	if gate != nil {
		<-gate
	}
	return err
}

// fail makes matching operations fail. block makes them wait until the gate is closed.
func (v *fsFaults) fail(match func(errorfs.Op) bool) {
	v.set(match, nil, errors.New("no space left on device"))
}
func (v *fsFaults) block(match func(errorfs.Op) bool) (gate chan struct{}) {
	gate = make(chan struct{})
	v.set(match, gate, nil)
	return gate
}
func (v *fsFaults) stop() { v.set(nil, nil, nil) }

func (v *fsFaults) set(match func(errorfs.Op) bool, gate chan struct{}, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.match, v.gate, v.err = match, gate, err
}

func newFSFaults() *fsFaults { return &fsFaults{hit: make(chan struct{}, 1)} }

func createsLogSegment(op errorfs.Op) bool {
	return op.Kind == errorfs.OpCreate && strings.Contains(op.Path, walPrefix)
}

func createsFlushFile(op errorfs.Op) bool {
	return op.Kind == errorfs.OpCreate && strings.HasSuffix(op.Path, flushName)
}

func createsCompactedTable(op errorfs.Op) bool {
	return op.Kind == errorfs.OpCreate && strings.HasSuffix(op.Path, ".sst") && !createsFlushFile(op)
}

func syncsLog(op errorfs.Op) bool {
	return op.Kind == errorfs.OpFileSyncData && strings.Contains(op.Path, walPrefix)
}

// fillSegment claims until the next frame has to go into another segment.
func fillSegment(t *testing.T, s *Store) {
	t.Helper()
	for n := 0; s.wal.mu.cur.off+2*blockBytes+sealBytes <= s.wal.mu.cur.size; n++ {
		insertMany(t, s, fmt.Sprintf("fill%d", n), 1)
	}
}

// A flush records the log segment at which recovery must start. That segment must be
// kept, even if the log closes it with a seal frame during the flush.
func TestFlushDuringLogRotationLosesNoClaim(t *testing.T) {
	t.Parallel()
	log, table := newFSFaults(), newFSFaults()
	fs, clock := vfs.NewMem(), storagetest.NewClock(epoch)
	s := mustOpen(t, Config{FS: errorfs.Wrap(errorfs.Wrap(fs, log), table), Clock: clock.Now, MemTableBytes: 1 << 20})
	fillSegment(t, s)
	logGate, tableGate := log.block(syncsLog), table.block(createsFlushFile)
	claimed := make(chan error, 1)
	go func() {
		_, err := s.InsertOrGet(context.Background(), []claim.Request{testRequest("last", claim.AttemptID{1})})
		claimed <- err
	}()
	<-log.hit // the seal is in flight, and the claim is only in memory
	s.mu.Lock()
	s.freeze()
	s.mu.Unlock()
	<-table.hit // the flush has chosen its segment
	log.stop()
	close(logGate)
	if err := <-claimed; err != nil {
		t.Fatal(err)
	}
	m := s.oldestFrozen()
	table.stop()
	close(tableGate)
	<-m.flushed
	for n := 0; s.wal.mu.cur.off <= s.wal.mu.cur.size/2; n++ { // would overwrite a segment that was wrongly released
		insertMany(t, s, fmt.Sprintf("after%d", n), 1)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	again := mustOpen(t, Config{FS: fs, Clock: clock.Now})
	again.mustGet(t, "last")
	again.mustGet(t, "after0-0")
}

// A frame that does not fit into the prepared log segment goes into a larger file, whose
// directory entry must be synced.
func TestEnlargedLogSegmentSurvivesAPowerFailure(t *testing.T) {
	t.Parallel()
	v := newFSFaults()
	fs, clock := crashdisk.New(), storagetest.NewClock(epoch)
	s := mustOpen(t, Config{FS: errorfs.Wrap(fs, v), Clock: clock.Now, MemTableBytes: 1 << 20})
	for n := 0; s.wal.mu.cur.off <= s.wal.mu.cur.size/2; n++ {
		insertMany(t, s, fmt.Sprintf("fill%d", n), 1)
	}
	after := segmentName(s.wal.mu.cur.number + 2)
	gate := v.block(func(op errorfs.Op) bool { return createsLogSegment(op) && strings.HasSuffix(op.Path, after) })
	defer close(gate)
	rec := claimOne(t, s, "big", testRng())
	big := claim.Completion{Outcome: claim.Succeeded, Body: make([]byte, 100<<10)}.Summed()
	mustTransition(t, s, claim.Complete, rec, &big)
	fs = fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 0, RNG: testRng()})
	again := mustOpen(t, Config{FS: fs, Clock: clock.Now})
	if got := again.mustGet(t, "big"); got.State != claim.Completed {
		t.Fatalf("state after the crash = %v, want the acknowledged completion", got.State)
	}
}

// The result body is a well-formed, block-aligned log frame that deletes another record.
// The test then zeroes the header of the frame around it, as a power failure could.
func TestResultThatLooksLikeALogFrameIsNotReplayed(t *testing.T) {
	t.Parallel()
	fs, clock := vfs.NewMem(), storagetest.NewClock(epoch)
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now, MemTableBytes: 1 << 20})
	victim, evil := claimOne(t, s, "victim", testRng()), claimOne(t, s, "evil", testRng())
	// Forge a frame that deletes "victim", and pad it so that it starts on a block boundary of the log.
	seq := s.mu.last.seq + 1
	ops := beginOp(nil, opDelete, 0, appendRecordKey(nil, &victim.Key))
	b := meta{seq: seq, hwm: 1, ceil: 1}.append(make([]byte, frameHeader))
	b = append(binary.LittleEndian.AppendUint32(b, uint32(len(ops))), ops...)
	forged := finishFrame(b, s.wal.mu.cur.number, seq, false)[:blockBytes]
	lead := padding(frameHeader + metaLen + 4 + opHeaderLen + len(appendRecordKey(nil, &evil.Key)))
	c := claim.Completion{Outcome: claim.Succeeded, Body: append(append(make([]byte, lead), forged...), make([]byte, 100)...)}.Summed()
	segment, from := s.wal.mu.cur.number, s.wal.mu.cur.off
	mustTransition(t, s, claim.Complete, evil, &c)
	// The log writes each frame twice, so the second copy starts halfway.
	half := (s.wal.mu.cur.off - from) / 2
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	f, err := fs.OpenReadWrite(fs.PathJoin("store", segmentName(segment)), vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	for _, at := range []int64{from, from + half, from + half + blockBytes, from + half + 2*blockBytes} {
		if _, err := f.WriteAt(zeroBlock[:], at); err != nil {
			t.Fatal(err)
		}
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	// mustGet fails if recovery replayed the forged deletion.
	mustOpen(t, Config{FS: fs, Clock: clock.Now}).mustGet(t, "victim")
}

// This includes a segment that reuses the file of an earlier one.
func TestEveryLogSegmentHasADistinctNonce(t *testing.T) {
	t.Parallel()
	l := newTestLog(t)
	seen := map[uint64]uint64{}
	for range 60 {
		l.write(1, 100)
		cur := l.wal.mu.cur.segmentHeader
		if number, known := seen[cur.nonce]; known && number != cur.number || cur.nonce == 0 {
			t.Fatalf("segments %d and %d have nonce %d", number, cur.number, cur.nonce)
		}
		seen[cur.nonce] = cur.number
		if err := l.wal.releaseBefore(cur.number); err != nil {
			t.Fatal(err)
		}
	}
	if len(seen) < 10 {
		t.Fatalf("wrote only %d segments, want at least 10", len(seen))
	}
}

// ErrDamaged would send the operator to a backup, although nothing is lost.
func TestOpenOnAFullDiskFailsWithoutReportingCorruption(t *testing.T) {
	t.Parallel()
	for name, match := range map[string]func(errorfs.Op) bool{"log": createsLogSegment, "table": createsFlushFile} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			faults, fs := newFSFaults(), vfs.NewMem()
			cfg := withSmallBuffers(Config{Dir: "store", FS: errorfs.Wrap(fs, faults), Clock: storagetest.NewClock(epoch).Now})
			wantOpenFails := func(when string) {
				t.Helper()
				if _, err := Open(cfg); err == nil || errors.Is(err, storage.ErrDamaged) {
					t.Errorf("%s: Open = %v, want an error other than ErrDamaged", when, err)
				}
			}
			faults.fail(match)
			wantOpenFails("a new store")
			faults.stop()
			s := mustOpen(t, cfg)
			insertMany(t, s, "a", 5)
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			faults.fail(match)
			for range 3 {
				wantOpenFails("a store with claims")
			}
			faults.stop()
			if left, err := segments(fs, "store"); err != nil || len(left) > 2 {
				t.Errorf("failed starts left segments %v, error %v; want at most 2", left, err)
			}
			mustOpen(t, cfg).mustGet(t, "a-4")
		})
	}
}

// An expiry index entry lists many keys. If a sweep step skips some because they are
// not yet due, the next step must not delete the entry.
func TestIndexEntryThatBecomesDueMidSweepOrphansNoRecord(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: clock.Now, MemTableBytes: 1 << 20})
	clock.Advance(500 * time.Millisecond)
	insertMany(t, s, "k", 10)
	flushAll(t, s)
	clock.Advance(claim.DefaultPolicy().Retention + s.cfg.SweepGrace - 400*time.Millisecond)
	out, err := s.Sweep(context.Background(), storage.Sweep{Limit: 3})
	if err != nil || out.Deleted != 0 || out.Cursor == nil {
		t.Fatalf("first step = %+v, %v; want nothing deleted and a cursor", out, err)
	}
	clock.Advance(time.Second)
	if _, err := s.Sweep(context.Background(), storage.Sweep{Limit: 100, Cursor: out.Cursor}); err != nil {
		t.Fatal(err)
	}
	flushAll(t, s) // drops the index entries that the sweep finished
	sweepAll(t, s, 100)
	if records, entries := listAll(t, s, 100), countKeys(t, s, expiryPrefix); len(records) != 0 || entries != 0 {
		t.Fatalf("%d records and %d index entries are left, want none", len(records), entries)
	}
}

// The Bloom filter fills up while the disk is stalled, so the first rebuild fails.
func TestFullFilterIsRebuiltAfterAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: time.Now, MemTableBytes: 1 << 20, FilterKeysMin: 100})
		ctx, cancel := context.WithCancel(t.Context())
		ran := make(chan error, 1)
		go func() { ran <- s.runFilter(ctx) }()
		synctest.Wait()
		insertMany(t, s, "a", 50)
		s.disk.stalled.Store(true)
		s.mu.Lock()
		s.filter.count.Store(s.filter.capacity - 1)
		s.filter.countKey()
		s.mu.Unlock()
		synctest.Wait()
		s.disk.stalled.Store(false)
		time.Sleep(rebuildRetry)
		synctest.Wait()
		if st := filterStats(t, s); st.Rebuilds == 0 {
			t.Errorf("filter stats = %+v, want a rebuild", st)
		}
		cancel()
		if err := <-ran; err != nil {
			t.Error(err)
		}
	})
}

func TestCloseUnblocksCallsThatWaitForAStuckFlush(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		faults, clock := newFSFaults(), storagetest.NewClock(epoch)
		s := mustOpen(t, Config{FS: errorfs.Wrap(vfs.NewMem(), faults), Clock: clock.Now})
		insertMany(t, s, "a", 10)
		clock.Advance(1000 * time.Hour)
		gate := faults.block(createsFlushFile)
		// Three calls wait for the flush: a sweep, a writer that has filled the memory, and a heartbeat.
		ended := make(chan error, 3)
		go func() {
			_, err := s.Sweep(context.Background(), storage.Sweep{Limit: 10})
			ended <- err
		}()
		synctest.Wait()
		go func() {
			var err error
			for n := 0; err == nil; n++ {
				_, err = s.InsertOrGet(context.Background(), []claim.Request{testRequest(fmt.Sprint(n), claim.AttemptID{1})})
			}
			ended <- err
		}()
		synctest.Wait()
		go func() { ended <- s.heartbeat(context.Background()) }()
		synctest.Wait()
		closed := make(chan error, 1)
		go func() { closed <- s.Close() }()
		for range cap(ended) {
			if err := <-ended; !errors.Is(err, storage.ErrClosed) {
				t.Errorf("ended with %v, want ErrClosed", err)
			}
		}
		faults.stop()
		close(gate)
		if err := <-closed; err != nil {
			t.Error(err)
		}
	})
}

// Preparing the next segment fails on a full disk. The process must not exit if there is
// space by the time that it needs the segment.
func TestFailedLogSegmentPreparationIsRetried(t *testing.T) {
	t.Parallel()
	faults := newFSFaults()
	s := mustOpen(t, Config{FS: errorfs.Wrap(vfs.NewMem(), faults), Clock: storagetest.NewClock(epoch).Now, MemTableBytes: 1 << 20})
	faults.fail(createsLogSegment)
	for n := 0; s.wal.mu.cur.off <= s.wal.mu.cur.size/2; n++ {
		insertMany(t, s, fmt.Sprintf("fill%d", n), 1)
	}
	<-faults.hit
	faults.stop()
	insertMany(t, s, "after", 20*claim.BatchItemsMax)
}

func TestWritesResumeAfterFailedCompactions(t *testing.T) {
	t.Parallel()
	faults := newFSFaults()
	s := mustOpen(t, Config{FS: errorfs.Wrap(vfs.NewMem(), faults), Clock: storagetest.NewClock(epoch).Now})
	faults.fail(createsCompactedTable)
	insert := func(name string, timeout time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		_, err := s.InsertOrGet(ctx, []claim.Request{testRequest(name, claim.AttemptID{1})})
		return err
	}
	for n := 0; s.db.Metrics().Levels[0].Sublevels < sublevelsMax; n++ {
		if err := insert(fmt.Sprint(n), time.Minute); err != nil {
			t.Fatal(err)
		}
	}
	faults.stop()
	for n := range 200 { // more than memory holds
		if err := insert(fmt.Sprintf("late-%d", n), time.Minute); err != nil {
			t.Fatal(err)
		}
	}
}

// A reader has read a record but not yet its out-of-line body. Meanwhile, the event is
// forgotten and completed again. The reader must get the new record with the new body.
func TestReaderNeverPairsARecordWithALaterGenerationsBody(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now, MemTableBytes: 1 << 20})
	result := func(fill string) *claim.Completion {
		c := claim.Completion{Outcome: claim.Succeeded, Body: []byte(strings.Repeat(fill, inlineBodyMax+1))}.Summed()
		return &c
	}
	done := mustTransition(t, s, claim.Complete, claimOne(t, s, "a", testRng()), result("1"))
	encoded := appendRecordKey(nil, &done.Key)
	var read claim.Record
	s.mu.Lock()
	outOfLine, err := s.readLocked(maphash.Bytes(s.seed, encoded), encoded, done.Key, &read)
	s.mu.Unlock()
	if err != nil || !outOfLine {
		t.Fatalf("readLocked: out of line %v, error %v; want an out-of-line body", outOfLine, err)
	}
	mustSwap(t, s, claim.NewSwap(claim.Forget, &done, nil))
	tombstone, reclaim := s.mustGet(t, "a"), testRequest("a", claim.AttemptID{9})
	mustSwap(t, s, claim.NewSwap(claim.BeginAnew, &tombstone, &reclaim))
	mustTransition(t, s, claim.Complete, s.mustGet(t, "a"), result("2"))
	if err := s.readBody(encoded, &read); err != nil {
		t.Fatal(err)
	}
	if read.AttemptID != reclaim.Attempt || read.Completion.Body[0] != '2' || !read.Completion.Same(result("2")) {
		t.Fatalf("read attempt %v with a body that starts with %q, want the second attempt and its body", read.AttemptID, read.Completion.Body[0])
	}
}

func TestOpenRejectsTooSmallOrUnalignedLogSegments(t *testing.T) {
	t.Parallel()
	for size, want := range map[int64]bool{blockBytes: false, 3 * blockBytes: false, logSegmentBytesMin + 1: false, logSegmentBytesMin: true} {
		s, err := Open(Config{Dir: "store", FS: vfs.NewMem(), Clock: time.Now, LogSegmentBytes: size})
		if (err == nil) != want {
			t.Errorf("Open with segments of %d bytes = %v, want valid: %v", size, err, want)
		}
		if err == nil {
			if err := s.Close(); err != nil {
				t.Error(err)
			}
		}
	}
}
