package pebble

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
)

// crashClones is the number of simulated crashes of a running store. crashGenerations is
// how often the test continues from a crashed disk. The short form runs a quarter of
// them, because the race detector makes each ten times slower.
const (
	crashClones      = 520
	crashGenerations = 26
	crashesShort     = 4 // the short form's divisor
	crashLineage     = 4 // consecutive generations on one disk
	crashWriters     = 4
	crashTurns       = 2 // rounds of work between two crashes
)

// ackedRecords holds the records that were acknowledged to clients, which a crash must not lose.
type ackedRecords struct {
	mu      sync.Mutex
	records map[claim.Key]claim.Record
}

func newAckedRecords() *ackedRecords {
	return &ackedRecords{records: map[claim.Key]claim.Record{}}
}

func (l *ackedRecords) ack(rec claim.Record) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if old := l.records[rec.Key]; old.Version < rec.Version || old.Fence < rec.Fence {
		l.records[rec.Key] = rec
	}
}

func (l *ackedRecords) snapshot() map[claim.Key]claim.Record {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := make(map[claim.Key]claim.Record, len(l.records))
	maps.Copy(out, l.records)
	return out
}

func testAttempt(rng *rand.Rand) (a claim.AttemptID) {
	binary.BigEndian.PutUint64(a[:], rng.Uint64()|1)
	binary.BigEndian.PutUint64(a[8:], rng.Uint64())
	return a
}

func testRequest(event string, attempt claim.AttemptID) claim.Request {
	return claim.Request{
		Key: claim.Key{Tenant: 1, Consumer: "c", EventID: event}, Attempt: attempt,
		Digests:      []claim.Digest{{Scheme: "s", Value: []byte{1, 2, 3}}},
		InsertBefore: claim.Never, Lease: claim.LeaseDefault, Policy: claim.DefaultPolicy(),
	}
}

func randomBytes(rng *rand.Rand, n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	return b
}

// runWorkload claims, completes and releases keys, one round for each value from turns, and
// records what was acknowledged.
func runWorkload(s *Store, ledgers []*ackedRecords, rng *rand.Rand, name string, turns <-chan struct{}) error {
	ack := func(rec claim.Record) {
		for _, l := range ledgers {
			l.ack(rec)
		}
	}
	i := 0
	for range turns {
		i++
		reqs := make([]claim.Request, 1+rng.IntN(8))
		for j := range reqs {
			reqs[j] = testRequest(fmt.Sprintf("%s-%d-%d", name, i, j), testAttempt(rng))
		}
		found, err := s.InsertOrGet(context.Background(), reqs)
		if err != nil {
			return err
		}
		var ts []claim.Transition
		for _, f := range found {
			ack(f.Record)
			t := claim.Transition{Kind: claim.Complete, Key: f.Record.Key, Attempt: f.Record.AttemptID, Fence: f.Record.Fence}
			switch rng.IntN(3) {
			case 0:
				continue
			case 1:
				t.Kind = claim.Release
			default:
				size := []int{0, 20, 20, 20, 20, 20, inlineBodyMax, inlineBodyMax + 1}[rng.IntN(8)]
				c := claim.Completion{Outcome: claim.Succeeded, Body: randomBytes(rng, size)}.Summed()
				t.Completion = &c
			}
			ts = append(ts, t)
		}
		found, err = s.Transition(context.Background(), ts)
		if err != nil {
			return err
		}
		for _, f := range found {
			ack(f.Record)
		}
	}
	return nil
}

// checkHasAcked checks that the store holds each acknowledged record, or a later version of it.
func checkHasAcked(s *Store, acked map[claim.Key]claim.Record) error {
	var keys []claim.Key
	for k := range acked {
		keys = append(keys, k)
	}
	if err := checkFilter(s, keys); err != nil {
		return err
	}
	for len(keys) > 0 {
		n := min(len(keys), claim.BatchItemsMax)
		found, err := s.Get(context.Background(), keys[:n])
		if err != nil {
			return err
		}
		for i, f := range found {
			if err := checkSameOrNewer(acked[keys[i]], f.Record); err != nil {
				return err
			}
		}
		keys = keys[n:]
	}
	return s.Scan(context.Background(), func(claim.Key) error { return nil })
}

var errLost = errors.New("acknowledged and lost")

func checkSameOrNewer(want, got claim.Record) error {
	switch {
	case got.State == claim.Absent:
		return fmt.Errorf("%w: %v (version %d)", errLost, want.Key, want.Version)
	case got.Fence < want.Fence || got.Version < want.Version:
		return fmt.Errorf("%w: %v went back from version %d to %d", errLost, want.Key, want.Version, got.Version)
	case got.Version == want.Version && !storagetest.SameRecord(want, got):
		return fmt.Errorf("%w: %v differs at version %d", errLost, want.Key, want.Version)
	case want.State == claim.Completed && !got.Completion.Same(want.Completion):
		return fmt.Errorf("%w: the result of %v", errLost, want.Key)
	}
	return nil
}

// The test crashes a store under load at random points, with none, half or all of the
// unsynced data surviving, and opens the result.
func TestCrashLosesNoAcknowledgedWriteAndReusesNoToken(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	clock := storagetest.NewClock(epoch)
	var fs *crashdisk.Disk
	var acked *ackedRecords
	generations := crashGenerations
	if !soak() {
		generations /= crashesShort
	}
	for g := range generations {
		if g%crashLineage == 0 {
			fs, acked = crashdisk.New(), newAckedRecords()
		}
		fs = crashGeneration(t, fs, clock, acked, rng, g)
	}
}

// crashGeneration runs a store, crashes it many times, and returns one crashed disk for
// the next generation.
func crashGeneration(t *testing.T, fs *crashdisk.Disk, clock *storagetest.Clock, allAcked *ackedRecords, rng *rand.Rand, generation int) *crashdisk.Disk {
	t.Helper()
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now, hooks: hooks{inline: generation%2 == 0}})
	if err := checkHasAcked(s, allAcked.snapshot()); err != nil {
		t.Fatalf("generation %d: %v", generation, err)
	}
	fresh := claimOne(t, s, fmt.Sprintf("first-of-%d", generation), rng)
	for _, r := range allAcked.snapshot() {
		if r.Fence >= fresh.Fence {
			t.Fatalf("generation %d: new fence %d is not above the earlier fence %d", generation, fresh.Fence, r.Fence)
		}
	}
	allAcked.ack(fresh)
	turns, ackedThisGeneration := make(chan struct{}), newAckedRecords()
	var wg sync.WaitGroup
	halt := sync.OnceFunc(func() { close(turns); wg.Wait() })
	defer halt()
	for w := range crashWriters {
		wrng := rand.New(rand.NewPCG(rng.Uint64(), uint64(w)))
		wg.Go(func() {
			if err := runWorkload(s, []*ackedRecords{allAcked, ackedThisGeneration}, wrng, fmt.Sprintf("g%d-w%d", generation, w), turns); err != nil {
				t.Errorf("worker: %v", err)
			}
		})
	}
	for range crashClones / crashGenerations {
		for range crashTurns {
			turns <- struct{}{}
		}
		acked := ackedThisGeneration.snapshot()
		crashed := fs.CrashClone(vfs.CrashCloneCfg{
			UnsyncedDataPercent: []int{0, 50, 100}[rng.IntN(3)],
			RNG:                 rand.New(rand.NewPCG(rng.Uint64(), 3)),
		})
		checkCrashedDisk(t, crashed, clock, acked)
	}
	halt()
	return fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(rng.Uint64(), 4))})
}

func claimOne(t *testing.T, s *Store, event string, rng *rand.Rand) claim.Record {
	t.Helper()
	found, err := s.InsertOrGet(context.Background(), []claim.Request{testRequest(event, testAttempt(rng))})
	if err != nil {
		t.Fatal(err)
	}
	return found[0].Record
}

// checkCrashedDisk opens a crashed disk and checks that it has the acknowledged records.
func checkCrashedDisk(t *testing.T, fs *crashdisk.Disk, clock *storagetest.Clock, acked map[claim.Key]claim.Record) {
	t.Helper()
	s, err := Open(withSmallBuffers(Config{Dir: "store", FS: fs, Clock: clock.Now}))
	if err != nil {
		t.Fatalf("open after crash: %v", err)
	}
	if err := errors.Join(checkHasAcked(s, acked), s.Close()); err != nil {
		t.Fatal(err)
	}
}

func TestRepeatedCrashesRightAfterRecoveryLoseNothing(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(1, 2))
	fs := crashdisk.New()
	clock := storagetest.NewClock(epoch)
	s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
	acked := newAckedRecords()
	acked.ack(claimOne(t, s, "a", rng))
	for i := range 8 {
		fs = fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rng})
		s = mustOpen(t, Config{FS: fs, Clock: clock.Now})
		if err := checkHasAcked(s, acked.snapshot()); err != nil {
			t.Fatalf("crash %d: %v", i, err)
		}
	}
}

func TestStoreOpensAfterACrashDuringItsCreation(t *testing.T) {
	t.Parallel()
	clock := storagetest.NewClock(epoch)
	for _, crashed := range disksCrashedAtEachWrite(t, crashdisk.New(), func(fs vfs.FS) {
		must(t, mustOpen(t, Config{FS: fs, Clock: clock.Now}).Close())
	}) {
		checkCrashedDisk(t, crashed, clock, nil)
	}
}

// turnsOf returns n turns for runWorkload.
func turnsOf(n int) <-chan struct{} {
	turns := make(chan struct{}, n)
	for range n {
		turns <- struct{}{}
	}
	close(turns)
	return turns
}

func testRng() *rand.Rand { return rand.New(rand.NewPCG(1, 1)) }
