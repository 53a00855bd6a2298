package pebble

import (
	"bufio"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// pauseDuration is how long flushes and compactions rest for each restEvery bytes that
	// they write, which is half a millisecond of work.
	pauseDuration = time.Millisecond
	pauseEvery    = 128 << 10
	// busySublevels is how high the engine's first level is when they rest for each
	// busyEvery bytes, and hurrySublevels when they do not at all: well before
	// flushes wait for compactions at sublevelsMax.
	busySublevels    = 12
	busyPauseEvery   = 4 * pauseEvery
	unpacedSublevels = 18
	// fastFillInterval is the time between two full memtables under which there is no
	// resting: at such a rate all cores have more to do than to answer.
	fastFillInterval = time.Second
	// backgroundWrites is what the engine calls the writes of compactions.
	backgroundWrites vfs.DiskWriteCategory = "pebble-compaction"
)

// pacer makes what writes tables in the background rest for a moment at each write,
// unless it would fall behind. On a machine of few cores a goroutine that never waits
// makes each hop of a call, between goroutines and from the network, wait for the end
// of its slice of 10 ms, and calls take half a dozen hops.
type pacer struct {
	vfs.FS
	fillingFast atomic.Bool  // memory fills too fast for rests
	backlogged  atomic.Bool  // memory waits for other memory to be written out
	sublevels   atomic.Int32 // of the engine's first level, at the last flush
	lastFreeze  time.Time    // when memory was full last; guarded by Store.mu
}

// onFreeze notes that memory is full, and how many memtables wait to be written out
// now. Store.mu is held.
func (p *pacer) onFreeze(waiting int, now time.Time) {
	p.fillingFast.Store(now.Sub(p.lastFreeze) < fastFillInterval)
	p.backlogged.Store(waiting > 1)
	p.lastFreeze = now
}

// bytesPerPause is how many bytes are written between two rests.
func (p *pacer) bytesPerPause() int {
	sublevels := p.sublevels.Load()
	switch {
	case sublevels >= unpacedSublevels || p.fillingFast.Load() || p.backlogged.Load():
		return math.MaxInt
	case sublevels >= busySublevels:
		return busyPauseEvery
	}
	return pauseEvery
}

// Create is called by the engine, and by flushes in its manner.
func (p *pacer) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := p.FS.Create(name, category)
	if err != nil || category != backgroundWrites {
		return f, err
	}
	buf := tableBuffers.Get().(*bufio.Writer)
	buf.Reset(f)
	return &pacedFile{File: f, pacer: p, buf: buf}, nil
}

// tableBuffers batch the engine's writes, which are of a block each. A system
// call per block took half of a compaction's CPU time.
var tableBuffers = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, tableBufferBytes) }}

const tableBufferBytes = 256 << 10

// pacedFile is a table that one goroutine writes from start to end.
type pacedFile struct {
	vfs.File
	pacer   *pacer
	buf     *bufio.Writer
	written int // since the last rest
}

func (f *pacedFile) Write(b []byte) (int, error) {
	if f.written += len(b); f.written >= f.pacer.bytesPerPause() {
		f.written = 0
		time.Sleep(pauseDuration)
	}
	return f.buf.Write(b)
}

func (f *pacedFile) Sync() error {
	if err := f.buf.Flush(); err != nil {
		return err
	}
	return f.File.Sync()
}

func (f *pacedFile) SyncData() error {
	if err := f.buf.Flush(); err != nil {
		return err
	}
	return f.File.SyncData()
}

func (f *pacedFile) SyncTo(length int64) (fullSync bool, err error) {
	if err := f.buf.Flush(); err != nil {
		return false, err
	}
	return f.File.SyncTo(length)
}

func (f *pacedFile) Close() error {
	var err error
	if f.buf != nil {
		err = f.buf.Flush()
		f.buf.Reset(nil)
		tableBuffers.Put(f.buf)
		f.buf = nil
	}
	return errors.Join(err, f.File.Close())
}
