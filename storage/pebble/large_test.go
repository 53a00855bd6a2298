//go:build !race

// These tests move tens of megabytes from one goroutine. The race detector would
// only slow them down.

package pebble

import (
	"fmt"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

// unfilledFS discards the zeros that fill a new log segment.
type unfilledFS struct{ vfs.FS }

func (fs unfilledFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, category)
	return unfilledFile{f}, err
}

type unfilledFile struct{ vfs.File }

func (unfilledFile) Write(b []byte) (int, error) { return len(b), nil }

func TestLogSegmentsStartSmallAndGrowOnlyUnderLoad(t *testing.T) {
	t.Parallel()
	w := newWAL(&Config{FS: unfilledFS{vfs.NewMem()}, LogSegmentBytes: 64 << 20})
	if err := w.begin(1); err != nil {
		t.Fatal(err)
	}
	for want := int64(segmentBytesMin); ; want = min(want*segmentGrowth, w.sizeMax) {
		if w.mu.cur.size != want {
			t.Fatalf("segment %d has %d bytes, want %d", w.mu.cur.number, w.mu.cur.size, want)
		}
		if w.mu.cur.number == 4 {
			break
		}
		w.opsBytes = want // it held operations
		if err := w.rotate(1, blockBytes); err != nil {
			t.Fatal(err)
		}
	}
	before := w.mu.cur.size
	if err := w.rotate(1, blockBytes); err != nil { // it held only heartbeats
		t.Fatal(err)
	}
	if w.mu.cur.size > before {
		t.Errorf("an idle log grew from %d to %d", before, w.mu.cur.size)
	}
	if err := w.close(); err != nil {
		t.Fatal(err)
	}
}

// Each result is a quarter of the step's byte limit.
func TestTallyStepStopsAtItsBodyByteLimit(t *testing.T) {
	t.Parallel()
	const n, size = 5, tallyBodyBytesMax / 4
	s := mustOpen(t, Config{FS: vfs.NewMem(), Clock: storagetest.NewClock(epoch).Now, MemTableBytes: 2 * size})
	c := claim.Completion{Outcome: claim.Succeeded, Body: make([]byte, size)}.Summed()
	for i := range n {
		mustTransition(t, s, claim.Complete, claimOne(t, s, fmt.Sprint(i), testRng()), &c)
	}
	var keys []int64
	var sum int64
	step := storage.TenantStep{Tenant: purgedTenant, Limit: storage.TenantStepMax}
	for {
		out, err := s.Tally(t.Context(), step)
		if err != nil {
			t.Fatal(err)
		}
		keys, sum = append(keys, out.Counts["c"].Keys), sum+out.Counts["c"].Bytes
		if step.Cursor = out.Cursor; step.Cursor == nil {
			break
		}
	}
	if len(keys) != 2 || keys[0] != 4 || keys[1] != 1 {
		t.Errorf("steps of %v records, want 4 and 1", keys)
	}
	if sum < n*size || sum > n*(size+1000) {
		t.Errorf("tally = %d bytes, want %d results of %d bytes counted once", sum, n, size)
	}
}

// Single commits fill a segment mostly with padding. That counts as load if it happens quickly.
func TestLogSegmentsGrowWhenTheyRotateQuickly(t *testing.T) {
	t.Parallel()
	var now time.Duration
	w := newWAL(&Config{FS: unfilledFS{vfs.NewMem()}, LogSegmentBytes: 64 << 20, Monotonic: func() time.Duration { return now }})
	must(t, w.begin(1))
	for _, c := range []struct {
		took time.Duration
		want int64
	}{{time.Minute, segmentBytesMin}, {time.Second, 2 * segmentBytesMin}} {
		now += c.took
		must(t, w.rotate(1, blockBytes))
		if w.mu.cur.size != c.want {
			t.Errorf("after %v: %d bytes, want %d", c.took, w.mu.cur.size, c.want)
		}
	}
	must(t, w.close())
}
