package pebble

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// fenceReserve is how far ahead of the clock the fence ceiling is reserved. A
// store that comes back begins above the ceiling, so not even a fence that was
// given out and never acknowledged is given out again.
const fenceReserve = time.Minute

// frameOpsMax bounds the operations of several commits in one frame.
const frameOpsMax = 4 << 20

// pooledOpsBytesMax is the largest buffer of operations that is used again.
const pooledOpsBytesMax = 4 << 20

// commit is what one call wrote, on its way to the disk.
type commit struct {
	meta
	ops  []byte        // taken back by the syncer once they are in the log
	done chan struct{} // closed when the log is durable, or failed
	err  error         // set before done is closed
}

// builder collects the writes of one call; it is used under Store.mu only.
type builder struct {
	ops      []byte
	now      claim.Time
	fenceMax claim.Fence // largest fence written
	// forced: commit even when nothing was written.
	forced  bool
	bodyKey []byte
	leases  []leaseChange
}

var builders = sync.Pool{New: func() any { return new(builder) }}

func newBuilder(now claim.Time) *builder {
	b := builders.Get().(*builder)
	b.ops, b.now, b.fenceMax, b.forced, b.leases = b.ops[:0], now, 0, false, b.leases[:0]
	return b
}

// discard gives up what was built.
func (b *builder) discard() { builders.Put(b) }

// put writes a record over what is stored under key. old is nil for a new key. A
// body that lies aside and whose completion stays is left where it is.
func (b *builder) put(key []byte, rec, old *claim.Record, oldSeparateBody bool) {
	keepBody := oldSeparateBody && rec.Completion == old.Completion
	separateBody := keepBody || rec.Completion != nil && len(rec.Completion.Body) > inlineBodyMax
	switch {
	case keepBody:
	case separateBody:
		b.bodyKey = appendBodyKey(b.bodyKey[:0], key)
		start := len(b.ops)
		b.ops = append(beginOp(b.ops, opBody, 0, b.bodyKey), rec.Completion.Body...)
		endOp(b.ops, start)
	case oldSeparateBody:
		b.bodyKey = appendBodyKey(b.bodyKey[:0], key)
		b.delete(b.bodyKey)
	}
	kind, bucket := byte(opRecord), bucketOf(rec.ExpiresAt)
	if old == nil || bucketOf(old.ExpiresAt) != bucket {
		kind = opRecordDue
	}
	start := len(b.ops)
	b.ops = appendRecord(beginOp(b.ops, kind, bucket, key), rec, separateBody)
	endOp(b.ops, start)
	b.fenceMax = max(b.fenceMax, rec.Fence)
	b.trackLease(key, rec, old)
}

func (b *builder) delete(key []byte) { b.ops = beginOp(b.ops, opDelete, 0, key) }

func (b *builder) deleteRange(from, to []byte) {
	start := len(b.ops)
	b.ops = append(beginOp(b.ops, opDeleteRange, 0, from), to...)
	endOp(b.ops, start)
}

// lockToWrite takes Store.mu once there is room for more writes.
func (s *Store) lockToWrite(ctx context.Context) error {
	s.mu.Lock()
	full := func() bool { return s.mu.memtables.active.bytes >= int64(s.cfg.MemTableBytes) }
	if full() || s.wal.wantsFlush.Load() {
		s.freeze()
	}
	if !full() {
		return nil
	}
	wake := context.AfterFunc(ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.flushDone.Broadcast()
	})
	defer wake()
	for full() {
		if s.isClosing() {
			s.mu.Unlock()
			return storage.ErrClosed
		}
		if err := errors.Join(s.mu.flushFailed, context.Cause(ctx)); err != nil {
			s.mu.Unlock()
			if errors.Is(err, syscall.ENOSPC) || s.disk.rejectsClaims() {
				err = errors.Join(storage.ErrFull, err)
			}
			return fmt.Errorf("the memtable is full and has not been flushed: %w: %w", storage.ErrUnavailable, err)
		}
		s.flushDone.Wait()
		s.freeze()
	}
	return nil
}

// apply makes the builder's writes visible and queues them for the disk. It is
// called under Store.mu and takes the builder back. A nil commit means that
// nothing was written.
func (s *Store) apply(b *builder) *commit {
	c := s.publish(b)
	if c != nil {
		s.syncer.enqueue(c, false)
	}
	return c
}

// unlockAndCommit applies the writes of a call, releases Store.mu, and returns
// the commit that the call's answer has to wait for.
func (s *Store) unlockAndCommit(ctx context.Context, b *builder) *commit {
	c := s.publish(b)
	inline := c != nil && s.syncer.enqueue(c, s.cfg.hooks.inline || storage.InlineAllowed(ctx))
	c = s.latestCommit(c)
	s.mu.Unlock()
	if inline {
		s.syncer.syncInline(c)
	}
	return c
}

// publish is apply without the queueing.
func (s *Store) publish(b *builder) *commit {
	defer builders.Put(b)
	if len(b.ops) == 0 && !b.forced {
		return nil
	}
	m := meta{seq: s.mu.last.seq + 1, hwm: b.now, ceil: s.reserveFences(b)}
	c := &commit{meta: m, ops: b.ops, done: make(chan struct{})}
	b.ops = s.syncer.buffer()
	s.mu.last = m
	if !s.mu.memtables.active.add(c.ops) {
		s.cfg.Fatal("cannot decode a newly built commit")
	}
	s.mu.memtables.active.meta = m
	s.mu.leases.apply(b.leases)
	s.syncer.last.Store(c)
	return c
}

// reserveFences returns a ceiling above every fence of this commit and before.
func (s *Store) reserveFences(b *builder) claim.Fence {
	ceil := s.mu.last.ceil
	if top := max(b.fenceMax, claim.Fence(b.now)); top >= ceil {
		ceil = max(top, s.mu.floor) + claim.Fence(fenceReserve/time.Microsecond)
	}
	return ceil
}

// waitDurable waits until c, or all that was visible when nothing was written, is
// on disk. An answer may depend on nothing less.
func (s *Store) waitDurable(ctx context.Context, c *commit) error {
	if c == nil {
		if c = s.syncer.last.Load(); c == nil {
			return nil
		}
	}
	if c.seq <= s.syncer.synced.Load() {
		return nil
	}
	select {
	case <-c.done:
		return c.err
	case <-ctx.Done():
		return fmt.Errorf("wait for the disk: %w: %w", storage.ErrUnknown, context.Cause(ctx))
	}
}

// latestCommit is the commit that an answer made of reads has to wait for.
func (s *Store) latestCommit(c *commit) *commit {
	if last := s.syncer.last.Load(); last != nil && last.seq > s.syncer.synced.Load() {
		return last
	}
	return c
}

// heartbeat commits nothing but clock and sequence: it shows that the disk still
// answers and carries the clock's high-water mark.
func (s *Store) heartbeat(ctx context.Context) error {
	s.closeMu.RLock()
	defer s.closeMu.RUnlock()
	if err := s.checkUsable(); err != nil {
		return err
	}
	if err := s.lockToWrite(ctx); err != nil {
		return err
	}
	now, _ := s.clock.now()
	b := newBuilder(now)
	b.forced = true
	c := s.apply(b)
	s.mu.Unlock()
	<-c.done
	s.saveJumpMarker()
	return c.err
}

// syncer is the goroutine that writes the log and waits for the disk. While it
// syncs, further commits queue up and share the next sync.
type syncer struct {
	wal     *wal
	last    atomic.Pointer[commit]
	synced  atomic.Uint64
	fatal   func(string)
	buffers sync.Pool
	wake    chan struct{}
	done    chan struct{}

	mu struct {
		sync.Mutex
		queue   []*commit
		busy    bool // the goroutine or an inline caller is writing the log
		stopped bool
	}
}

func (y *syncer) start(s *Store) {
	y.wal, y.fatal = s.wal, s.cfg.Fatal
	y.wake, y.done = make(chan struct{}, 1), make(chan struct{})
	y.synced.Store(s.mu.last.seq)
	go y.run()
}

// buffer returns memory for the operations of a commit to come.
func (y *syncer) buffer() []byte {
	if b, ok := y.buffers.Get().(*[]byte); ok {
		return (*b)[:0]
	}
	return nil
}

// enqueue queues c. With tryInline and an idle log, it instead reserves the log
// and returns true, and the caller must call syncInline.
func (y *syncer) enqueue(c *commit, tryInline bool) (inline bool) {
	y.mu.Lock()
	defer y.mu.Unlock()
	if tryInline && !y.mu.busy && len(y.mu.queue) == 0 {
		y.mu.busy = true
		return true
	}
	if y.mu.queue = append(y.mu.queue, c); !y.mu.busy {
		notify(y.wake)
	}
	return false
}

func (y *syncer) syncInline(c *commit) {
	y.syncFrame([]*commit{c})
	y.release()
}

// release frees the log and has the goroutine take what was queued meanwhile.
func (y *syncer) release() {
	y.mu.Lock()
	defer y.mu.Unlock()
	if y.mu.busy = false; len(y.mu.queue) > 0 || y.mu.stopped {
		notify(y.wake)
	}
}

func (y *syncer) run() {
	defer close(y.done)
	var group []*commit
	for range y.wake {
		y.mu.Lock()
		if y.mu.busy { // release signals again
			y.mu.Unlock()
			continue
		}
		group, y.mu.queue = y.mu.queue, group[:0]
		stopped := y.mu.stopped
		y.mu.busy = true
		y.mu.Unlock()
		y.sync(group)
		clear(group)
		if stopped {
			return
		}
		y.release()
	}
}

// sync makes a group durable and wakes those who wait for it.
func (y *syncer) sync(group []*commit) {
	for len(group) > 0 {
		n, size := 1, len(group[0].ops)
		for n < len(group) && size+len(group[n].ops) <= frameOpsMax {
			size += len(group[n].ops)
			n++
		}
		y.syncFrame(group[:n])
		group = group[n:]
	}
}

func (y *syncer) syncFrame(group []*commit) {
	err := y.wal.write(group)
	if err != nil {
		y.fatal(err.Error())
		err = errors.Join(storage.ErrUnknown, err)
	}
	for _, c := range group {
		if c.err = err; err == nil {
			y.synced.Store(c.seq)
		}
		if ops := c.ops; cap(ops) <= pooledOpsBytesMax {
			y.buffers.Put(&ops)
		}
		c.ops = nil
		close(c.done)
	}
}

// stop syncs what is queued and closes the log.
func (y *syncer) stop() error {
	y.mu.Lock()
	y.mu.stopped = true
	y.mu.Unlock()
	notify(y.wake)
	<-y.done
	return y.wal.close()
}
