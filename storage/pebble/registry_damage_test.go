package pebble

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/sdk/go/shared/testseed"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/storagetest"
	"github.com/warifu/warifu/storage/storagetest/crashdisk"
)

// The registry is the part of the store that holds API keys, findings (problems recorded for an
// operator), the audit log and the leases of background jobs.

// ackedChanges holds the registry writes that the store confirmed: each change's revision, and the last lease.
type ackedChanges struct {
	mu      sync.Mutex
	applied map[int]registry.Applied
	lease   registry.Lease
}

func newAckedChanges() *ackedChanges { return &ackedChanges{applied: map[int]registry.Applied{}} }

func (p *ackedChanges) ack(n int, a registry.Applied) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.applied[n] = a
}

func (p *ackedChanges) snapshot() *ackedChanges {
	p.mu.Lock()
	defer p.mu.Unlock()
	return &ackedChanges{applied: maps.Clone(p.applied), lease: p.lease}
}

// numberedChange is the n-th change: a key, a finding and an audit entry that name it.
func numberedChange(n int) registry.Change {
	name := fmt.Sprintf("k%d", n)
	var id registry.ID
	copy(id[:], name)
	return registry.Change{
		ID:       id,
		Keys:     []registry.Write[registry.Key]{registry.Put(registry.Key{ID: name})},
		Findings: []registry.Write[registry.Finding]{registry.Put(registry.Finding{ID: id, Kind: name, State: registry.FindingOpen})},
		Audit:    []registry.AuditEntry{{Actor: "a", Action: "b", Target: name}},
	}
}

// applyChanges applies the changes from..to-1, interleaved with claims and lease renewals,
// and records what was acknowledged.
func applyChanges(s *Store, acked *ackedChanges, rng *rand.Rand, from, to int) error {
	ctx := context.Background()
	for n := from; n < to; n++ {
		a, err := s.Registry().Apply(ctx, numberedChange(n))
		if err != nil {
			return err
		}
		acked.ack(n, a)
		if _, err := s.InsertOrGet(ctx, []claim.Request{testRequest(fmt.Sprintf("beside-%d", n), testAttempt(rng))}); err != nil {
			return err
		}
		l, held, err := s.Registry().Lease(ctx, "l", "me", registry.LeaseMax)
		if err != nil || !held {
			return errors.Join(err, fmt.Errorf("lease %+v", l))
		}
		acked.mu.Lock()
		acked.lease = l
		acked.mu.Unlock()
	}
	return nil
}

// verifyRegistry checks that every acknowledged change is present, and that no change is partial.
func verifyRegistry(s *Store, acked *ackedChanges) error {
	ctx, r := context.Background(), s.Registry()
	c, err := r.Load(ctx, 0)
	if err != nil {
		return err
	}
	keys := map[string]registry.Revision{}
	for i := range c.Keys {
		keys[c.Keys[i].ID] = c.Keys[i].Revision
	}
	f, err := r.Findings(ctx, registry.FindingQuery{Scope: registry.Platform(), Limit: registry.PageMax})
	if err != nil {
		return err
	}
	findings := map[string]registry.Revision{}
	for i := range f.Findings {
		findings[f.Findings[i].Kind] = f.Findings[i].Revision
	}
	a, err := r.Audit(ctx, registry.AuditQuery{Scope: registry.Platform(), Limit: registry.PageMax})
	if err != nil {
		return err
	}
	audit := map[string]registry.Revision{}
	for i := range a.Entries {
		audit[a.Entries[i].Target] = a.Entries[i].Revision
	}
	if !maps.Equal(keys, findings) || !maps.Equal(keys, audit) {
		return fmt.Errorf("%w: a change is partial: keys %v, findings %v, audit %v", errLost, keys, findings, audit)
	}
	for n, done := range acked.applied {
		if keys[fmt.Sprintf("k%d", n)] != done.Revision || c.Revision < done.Revision {
			return fmt.Errorf("%w: change %d, which was revision %d of %d", errLost, n, done.Revision, c.Revision)
		}
		if again, err := r.Apply(ctx, numberedChange(n)); err != nil || again != done {
			return errors.Join(err, fmt.Errorf("%w: resending change %d returned another result: %+v", errLost, n, again))
		}
	}
	l, err := r.Leases(ctx)
	if err == nil && acked.lease.Fence != 0 && (len(l.Leases) != 1 || l.Leases[0].Fence != acked.lease.Fence) {
		err = fmt.Errorf("%w: leases are %+v, want %+v", errLost, l.Leases, acked.lease)
	}
	return err
}

func TestCrashLosesNoRegistryChangeAndLeavesNonePartial(t *testing.T) {
	t.Parallel()
	const each, writers = 6, 3
	generations, clones := max(2, repetitions(4, 12)), 4
	seed := testseed.New(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	clock, fs, allAcked, next := storagetest.NewClock(epoch), crashdisk.New(), newAckedChanges(), 0
	for range generations {
		s := mustOpen(t, Config{FS: fs, Clock: clock.Now})
		if err := verifyRegistry(s, allAcked); err != nil {
			t.Fatal(err)
		}
		var wg sync.WaitGroup
		for range writers {
			from, wrng := next, rand.New(rand.NewPCG(rng.Uint64(), 2))
			next += each
			wg.Go(func() {
				if err := applyChanges(s, allAcked, wrng, from, from+each); err != nil {
					t.Error(err)
				}
			})
		}
		for range clones {
			acked := allAcked.snapshot()
			crashed := fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: []int{0, 50, 100}[rng.IntN(3)], RNG: rand.New(rand.NewPCG(rng.Uint64(), 3))})
			c, err := Open(withSmallBuffers(Config{Dir: "store", FS: crashed, Clock: clock.Now}))
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(verifyRegistry(c, acked), c.Close()); err != nil {
				t.Fatal(err)
			}
		}
		wg.Wait()
		fs = fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(rng.Uint64(), 4))})
	}
}

// The test flips bits in, truncates and deletes each file in turn. openAndCheckRegistry asserts that
// the store refuses to open, reports corruption, or has every change. The tally is only logged.
func TestCorruptFilesNeverLoseRegistryRowsSilently(t *testing.T) {
	t.Parallel()
	seed := testseed.New(t)
	for _, crashed := range []bool{false, true} {
		t.Run(fmt.Sprintf("crashed=%v", crashed), func(t *testing.T) {
			t.Parallel()
			rng := rand.New(rand.NewPCG(seed, 7))
			fs, acked := crashdisk.New(), newAckedChanges()
			clock := storagetest.NewClock(epoch)
			for g := range 3 {
				s := mustOpen(t, Config{FS: fs, Clock: clock.Now, hooks: smallBlocks})
				if err := applyChanges(s, acked, rng, 12*g, 12*g+12); err != nil {
					t.Fatal(err)
				}
				if crashed {
					fs = fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rng})
				} else if err := s.Close(); err != nil {
					t.Fatal(err)
				}
			}
			tally := map[string]int{}
			for _, d := range storeCorruptions(t, fs, rng) {
				tally[fileKind(d.file)+" "+d.kind+": "+openAndCheckRegistry(t, d, fs, acked)]++
			}
			for _, what := range slices.Sorted(maps.Keys(tally)) {
				t.Logf("%4d %s", tally[what], what)
			}
		})
	}
}

func openAndCheckRegistry(t *testing.T, d corruption, base *crashdisk.Disk, p *ackedChanges) string {
	t.Helper()
	fs := base.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: testRng()})
	d.apply(t, fs)
	s, err := Open(withSmallBuffers(Config{Dir: "store", FS: fs, Clock: storagetest.NewClock(epoch).Now, Fatal: func(m string) { panic(m) }}))
	if errors.Is(err, storage.ErrDamaged) {
		return "refused"
	}
	if err != nil {
		t.Errorf("%s %s: Open = %v, want nil or ErrDamaged", d.file, d.what, err)
		return "refused with another error"
	}
	defer func() {
		if err := s.Close(); err != nil {
			t.Errorf("%s %s: close: %v", d.file, d.what, err)
		}
	}()
	switch err := verifyRegistry(s, p); {
	case err == nil:
		return "intact"
	case errors.Is(err, storage.ErrDamaged):
		return "reported corruption"
	default:
		t.Errorf("%s %s: %v", d.file, d.what, err)
		return "LOST"
	}
}

// The checksum covers the key, so a valid value under another key is also corrupt.
func TestCorruptRegistryValueMarksTheWholeStoreDamaged(t *testing.T) {
	t.Parallel()
	row := rowKey(registry.Ref{Kind: registry.KindKey, Name: "k1"})
	other := rowKey(registry.Ref{Kind: registry.KindKey, Name: "k2"})
	for name, corrupt := range map[string]func(key, payload []byte) []byte{
		"flipped bit":              func(key, payload []byte) []byte { v := withChecksum(key, payload); v[len(v)-1] ^= 1; return v },
		"checksum of another key":  func(_, payload []byte) []byte { return withChecksum(other, payload) },
		"unknown format":           func(key, payload []byte) []byte { v := withChecksum(key, payload); v[0]++; return v },
		"too short for a checksum": func([]byte, []byte) []byte { return []byte{registryFormat} },
		"payload is not a row":     func(key, _ []byte) []byte { return withChecksum(key, []byte("x")) },
		"truncated row":            func(key, payload []byte) []byte { return withChecksum(key, payload[:len(payload)-1]) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := mustOpen(t, Config{FS: crashdisk.New(), Clock: storagetest.NewClock(epoch).Now})
			if err := applyChanges(s, newAckedChanges(), testRng(), 1, 2); err != nil {
				t.Fatal(err)
			}
			payload, err := registryStore{s}.read(row)
			if err != nil {
				t.Fatal(err)
			}
			wait, err := registryStore{s}.write(t.Context(), func(b *builder) {
				start := len(b.ops)
				b.ops = append(beginOp(b.ops, opValue, 0, row), corrupt(row, payload)...)
				endOp(b.ops, start)
			})
			if err = errors.Join(err, wait()); err != nil {
				t.Fatal(err)
			}
			if _, err := s.Registry().Load(t.Context(), 0); !errors.Is(err, storage.ErrDamaged) {
				t.Errorf("Load: %v, want %v", err, storage.ErrDamaged)
			}
			if err := s.Ready(t.Context()); !errors.Is(err, storage.ErrDamaged) {
				t.Errorf("Ready: %v, want %v", err, storage.ErrDamaged)
			}
		})
	}
}

func TestFlushedRegistryRowsAreReadableAndStayDeleted(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now})
	p, rng := newAckedChanges(), testRng()
	if err := applyChanges(s, p, rng, 0, 60); err != nil { // several memtables
		t.Fatal(err)
	}
	if s.db.Metrics().Total().TablesIngested == 0 {
		t.Fatal("nothing was flushed, so the test would not reach the engine")
	}
	f, err := s.Registry().Findings(t.Context(), registry.FindingQuery{Scope: registry.Platform(), Limit: registry.PageMax})
	if err != nil || len(f.Findings) != 60 {
		t.Fatalf("%d findings, %v; want 60", len(f.Findings), err)
	}
	c := registry.Change{ID: registry.ID{0xee}, Audit: []registry.AuditEntry{{Actor: "a", Action: "b", Target: "last"}}}
	for _, old := range f.Findings[1:] {
		c.Findings = append(c.Findings, registry.Delete(old))
	}
	if _, err := s.Registry().Apply(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		left, err := s.Registry().Findings(t.Context(), registry.FindingQuery{Scope: registry.Platform(), Limit: registry.PageMax})
		if err != nil || len(left.Findings) != 1 || left.Findings[0].ID != f.Findings[0].ID {
			t.Fatalf("findings = %+v, %v; want only the one that was not deleted", left, err)
		}
		// These claims force a flush before the second check.
		for n := range 200 {
			claimOne(t, s, fmt.Sprintf("more-%d", n), rng)
		}
	}
}

func TestRegistryCallsFailWhenCanceledOrClosed(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now})
	s.registryLock <- struct{}{} // as if another call held the lock
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() {
		_, err := s.Registry().Apply(ctx, numberedChange(1))
		done <- err
	}()
	cancel()
	if err := <-done; !errors.Is(err, storage.ErrUnavailable) {
		t.Errorf("Apply: %v, want %v", err, storage.ErrUnavailable)
	}
	<-s.registryLock
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	r := s.Registry()
	_, apply := r.Apply(t.Context(), numberedChange(1))
	_, load := r.Load(t.Context(), 0)
	_, _, lease := r.Lease(t.Context(), "l", "me", registry.LeaseMax)
	for what, err := range map[string]error{"Apply": apply, "Load": load, "Lease": lease} {
		if !errors.Is(err, storage.ErrClosed) {
			t.Errorf("%s: %v, want %v", what, err, storage.ErrClosed)
		}
	}
}

// Each change here adds one key, so a load at revision n must have n keys.
func TestRegistryLoadIsAConsistentSnapshot(t *testing.T) {
	t.Parallel()
	const writers, each = 4, 40
	cfg := Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now}
	var s *Store
	cfg.hooks.registryRead = func() {
		select {
		case s.registryLock <- struct{}{}:
			<-s.registryLock
			t.Error("a change could be made between the revision and the rows of a load")
		default:
		}
	}
	s = mustOpen(t, cfg)
	var wg sync.WaitGroup
	for w := range writers {
		wg.Go(func() {
			for n := range each {
				if _, err := s.Registry().Apply(t.Context(), numberedChange(w*each+n)); err != nil {
					t.Error(err)
				}
			}
		})
	}
	done := make(chan struct{})
	go func() { wg.Wait(); close(done) }()
	defer func() { <-done }()
	var c registry.Changes
	for running := true; running; {
		select {
		case <-done:
			running = false
		default:
		}
		var err error
		c, err = s.Registry().Load(t.Context(), 0)
		if err != nil || len(c.Keys) != int(c.Revision) {
			t.Fatalf("revision %d has %d keys, %v; want one key per revision", c.Revision, len(c.Keys), err)
		}
	}
	if len(c.Keys) != writers*each {
		t.Fatalf("%d keys, want %d", len(c.Keys), writers*each)
	}
}
