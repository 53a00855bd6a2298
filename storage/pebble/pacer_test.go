package pebble

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage/storagetest"
)

// Background table writes pause once per pauseEvery bytes. They pause less when
// compactions start to lag, and not at all under pressure. Other files never pause.
func TestBackgroundWritesPauseUnlessTheStoreIsBehind(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		name     string
		category vfs.DiskWriteCategory
		before   func(*pacer)
		pauses   int // during a write of 4 × pauseEvery bytes
	}{
		{"no pressure", backgroundWrites, func(*pacer) {}, 4},
		{"another file", vfs.WriteCategoryUnspecified, func(*pacer) {}, 0},
		{"memtables fill quickly", backgroundWrites, func(p *pacer) {
			p.onFreeze(1, time.Now())
			p.onFreeze(1, time.Now().Add(fastFillInterval-1))
		}, 0},
		{"memtables fill slowly", backgroundWrites, func(p *pacer) {
			p.onFreeze(1, time.Now())
			p.onFreeze(1, time.Now().Add(fastFillInterval))
		}, 4},
		{"a second memtable awaits its flush", backgroundWrites, func(p *pacer) { p.onFreeze(2, time.Now()) }, 0},
		{"compactions start to lag", backgroundWrites, func(p *pacer) { p.sublevels.Store(busySublevels) }, 1},
		{"compactions are behind", backgroundWrites, func(p *pacer) { p.sublevels.Store(unpacedSublevels) }, 0},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p := &pacer{FS: vfs.NewMem()}
				row.before(p)
				f, err := p.Create("table", row.category)
				if err != nil {
					t.Fatal(err)
				}
				start := time.Now()
				for range 8 {
					if _, err := f.Write(make([]byte, pauseEvery/2)); err != nil {
						t.Fatal(err)
					}
				}
				if took := time.Since(start); took != time.Duration(row.pauses)*pauseDuration {
					t.Errorf("paused for %v, want %d pauses of %v", took, row.pauses, pauseDuration)
				}
				if err := f.Close(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

func TestPacerClearsItsBacklogFlagOnceAllIsFlushed(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now})
	for n := range 4 {
		insertForTenant(t, s, keptTenant, string(rune('a'+n)), 5)
		s.mu.Lock()
		s.freeze()
		s.mu.Unlock()
	}
	flushAll(t, s)
	if s.pacer.backlogged.Load() {
		t.Error("the pacer reports a backlog although all memtables are flushed")
	}
	if !s.pacer.fillingFast.Load() {
		t.Error("the pacer does not report fast filling after several freezes at once")
	}
	if s.pacer.lastFreeze.IsZero() {
		t.Error("the store did not report its freezes to the pacer")
	}
}

func TestCompactionsPauseLongerJustAfterARestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		clock := storagetest.NewClock(epoch)
		cfg := Config{FS: vfs.NewMem(), Clock: clock.Now}
		wantPause := func(what string, s *Store, name string, want time.Duration) {
			t.Helper()
			f, err := s.pacer.Create(name, backgroundWrites)
			must(t, err)
			start := time.Now()
			_, err = f.Write(make([]byte, pauseEvery))
			must(t, errors.Join(err, f.Close()))
			if took := time.Since(start); took != want {
				t.Errorf("%s paused for %v, want %v", what, took, want)
			}
		}
		s := mustOpen(t, cfg)
		wantPause("a new store's compaction", s, "table", pauseDuration)
		must(t, s.Close())

		s = mustOpen(t, cfg)
		wantPause("a compaction", s, "table", catchUpPause)
		wantPause("a flush", s, flushName, pauseDuration)
		s.pacer.sublevels.Store(unpacedSublevels)
		wantPause("an overdue compaction", s, "table", 0)
		s.pacer.sublevels.Store(0)
		clock.Advance(catchUpPeriod)
		wantPause("a later compaction", s, "table", pauseDuration)
	})
}

func TestClosedStoreCancelsCompactions(t *testing.T) {
	t.Parallel()
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now})
	must(t, s.Close())
	if _, err := s.pacer.Create("table", backgroundWrites); !errors.Is(err, pebble.ErrCancelledCompaction) {
		t.Errorf("creating a table after Close = %v, want ErrCancelledCompaction", err)
	}
}

// compactionHook calls onTable before a compaction creates a table.
type compactionHook struct {
	vfs.FS
	onTable func() error
}

func (h compactionHook) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if category == backgroundWrites && h.PathBase(name) != flushName {
		if err := h.onTable(); err != nil {
			return nil, err
		}
	}
	return h.FS.Create(name, category)
}

func TestOpenDoesNotWaitForACompaction(t *testing.T) {
	t.Parallel()
	fs, clock := vfs.NewMem(), storagetest.NewClock(epoch).Now
	s := mustOpen(t, Config{Clock: clock, FS: compactionHook{fs, func() error { return pebble.ErrCancelledCompaction }}})
	for i := range 2 * compactSublevels {
		insertMany(t, s, fmt.Sprint("event", i), 5)
		flushAll(t, s)
	}
	must(t, s.Close())

	blocked, release := context.WithTimeout(t.Context(), 20*time.Second)
	defer release()
	resumed := make(chan struct{}, 1)
	mustOpen(t, Config{Clock: clock, FS: compactionHook{fs, func() error {
		notify(resumed)
		<-blocked.Done()
		return nil
	}}})
	select {
	case <-resumed:
	case <-blocked.Done():
	}
	if blocked.Err() != nil {
		t.Error("Open waited for the compaction, or did not start it")
	}
}
