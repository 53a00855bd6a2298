package pebble

import (
	"bufio"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Memtable flushes and compactions are long stretches of CPU work. On a machine with few cores, a
// goroutine that never blocks can delay others by a whole 10 ms time slice. A request passes
// between goroutines about six times, and could wait each time. This file therefore makes that
// background work sleep briefly and often, unless it is falling behind.

const (
	// Flushes and compactions sleep for pauseDuration after every pauseEvery bytes, which is about
	// half a millisecond of work.
	pauseDuration = time.Millisecond
	pauseEvery    = 128 << 10
	// The number of sublevels in Pebble's level 0 (L0) measures the compaction backlog. Pauses
	// become rarer when it reaches busySublevels, and stop at unpacedSublevels. Both are well below
	// sublevelsMax, at which flushes block.
	busySublevels    = 12
	busyPauseEvery   = 4 * pauseEvery
	unpacedSublevels = 18
	// Pauses also stop if a memtable fills within fastFillInterval, because such a write rate keeps
	// all cores busy anyway.
	fastFillInterval = time.Second
	// A restart faces the redeliveries that built up meanwhile, and repeats an interrupted compaction
	// from its beginning. Compactions therefore pause longer at first.
	catchUpPeriod = 30 * time.Second
	catchUpPause  = 8 * pauseDuration
	// backgroundWrites is Pebble's write category for compactions. Flushes use it too.
	backgroundWrites vfs.DiskWriteCategory = "pebble-compaction"
)

// pacer is a file system that adds the pauses to the writes of flushes and compactions.
type pacer struct {
	vfs.FS
	fillingFast atomic.Bool  // the last memtable filled within fastFillInterval
	backlogged  atomic.Bool  // more than one memtable awaits a flush
	cancelling  atomic.Bool  // the engine is opening or closing
	sublevels   atomic.Int32 // L0 sublevels at the last flush
	lastFreeze  time.Time    // guarded by Store.mu
	catchingUp  func() bool  // reports whether catchUpPeriod still lasts; nil for a new store
}

// onFreeze records that a memtable was closed to writes (frozen), and how many memtables await a
// flush. Store.mu is held.
func (p *pacer) onFreeze(waiting int, now time.Time) {
	p.fillingFast.Store(now.Sub(p.lastFreeze) < fastFillInterval)
	p.backlogged.Store(waiting > 1)
	p.lastFreeze = now
}

func (p *pacer) bytesPerPause() int {
	sublevels := p.sublevels.Load()
	switch {
	case sublevels >= unpacedSublevels || p.fillingFast.Load() || p.backlogged.Load() || p.cancelling.Load():
		return math.MaxInt
	case sublevels >= busySublevels:
		return busyPauseEvery
	}
	return pauseEvery
}

// pause returns how long a file's writer sleeps. A flush is never slowed further, because writes
// can wait for it.
func (p *pacer) pause(flush bool) time.Duration {
	if !flush && p.catchingUp != nil && p.catchingUp() {
		return catchUpPause
	}
	return pauseDuration
}

// Create implements vfs.FS. Files for background writes are buffered and paced.
func (p *pacer) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if category == backgroundWrites && p.cancelling.Load() {
		// Pebble's Open and Close wait for a compaction, which can take a minute. Pebble retries it later.
		return nil, pebble.ErrCancelledCompaction
	}
	f, err := p.FS.Create(name, category)
	if err != nil || category != backgroundWrites {
		return f, err
	}
	buf := tableBuffers.Get().(*bufio.Writer)
	buf.Reset(f)
	return &pacedFile{File: f, pacer: p, buf: buf, flush: p.PathBase(name) == flushName}, nil
}

// tableBuffers holds buffers that combine Pebble's block-sized writes to an SSTable. A system call
// per block would take half of a compaction's CPU time.
var tableBuffers = sync.Pool{New: func() any { return bufio.NewWriterSize(nil, tableBufferBytes) }}

const tableBufferBytes = 256 << 10

// pacedFile is an SSTable file that one goroutine writes from start to end.
type pacedFile struct {
	vfs.File
	pacer   *pacer
	buf     *bufio.Writer
	flush   bool // otherwise a compaction writes the file
	written int  // bytes since the last pause
}

func (f *pacedFile) Write(b []byte) (int, error) {
	if f.written += len(b); f.written >= f.pacer.bytesPerPause() {
		f.written = 0
		time.Sleep(f.pacer.pause(f.flush))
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
