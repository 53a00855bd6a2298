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

// A write has two phases. Under Store.mu, its operations go into the memtable, where other calls
// see them at once. The syncer then appends them to the write-ahead log and syncs it, on a
// background goroutine or inline on the caller's. The call responds only after that sync.

// Fencing tokens are derived from the clock, and each commit persists a ceiling above all tokens
// issued so far. After a restart, that ceiling becomes the minimum for new tokens (Store.mu.floor),
// so no token is reused, even an unacknowledged one. fenceReserve is the margin that is added
// whenever the ceiling must be raised.
const fenceReserve = time.Minute

// frameOpsMax bounds the bytes of the commits that are combined in one log record (a frame).
const frameOpsMax = 4 << 20

const pooledOpsBytesMax = 4 << 20

// commit is the atomic write of one call.
type commit struct {
	meta
	ops  []byte        // the encoded operations; the syncer recycles the buffer once they are logged
	done chan struct{} // closed when the log write has been synced or has failed
	err  error         // set before done is closed
}

// builder collects the writes of one call.
type builder struct {
	ops      []byte
	now      claim.Time
	fenceMax claim.Fence // largest fence written
	// forced requests a commit even if there are no operations.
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

func (b *builder) discard() { builders.Put(b) }

// put writes rec under key. The old record is nil for a new key. A large result body is stored
// under a separate key, and is not rewritten if the completion is unchanged.
func (b *builder) put(key []byte, rec, old *claim.Record, oldSeparateBody bool) {
	keepBody := oldSeparateBody && rec.Completion == old.Completion
	separateBody := keepBody || rec.Completion != nil && len(rec.Completion.Body) > inlineBodyMax
	switch {
	case keepBody:
	case separateBody:
		b.bodyKey = appendBodyKey(b.bodyKey[:0], key)
		start := len(b.ops)
		b.ops = append(beginOp(b.ops, opValue, 0, b.bodyKey), rec.Completion.Body...)
		endOp(b.ops, start)
	case oldSeparateBody:
		b.bodyKey = appendBodyKey(b.bodyKey[:0], key)
		b.delete(b.bodyKey)
	}
	kind, bucket := byte(opRecord), bucketOf(rec.ExpiresAt)
	if old == nil || bucketOf(old.ExpiresAt) != bucket {
		// The record needs a new entry in the expiry index.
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

// lockToWrite takes Store.mu once the active memtable has space. On error it is not held.
func (s *Store) lockToWrite(ctx context.Context) error {
	s.mu.Lock()
	full := func() bool { return s.mu.memtables.active.bytes >= int64(s.cfg.MemTableBytes) }
	if full() || s.wal.wantsFlush.Load() {
		s.freeze()
	}
	if !full() {
		return nil
	}
	stopWaking := context.AfterFunc(ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.flushDone.Broadcast()
	})
	defer stopWaking()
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

// apply makes b's writes visible, queues them for the log and recycles b. It returns nil if there
// was nothing to write. Store.mu is held.
func (s *Store) apply(b *builder) *commit {
	c := s.publish(b)
	if c != nil {
		s.syncer.enqueue(c, false)
	}
	return c
}

// unlockAndCommit applies b's writes and releases Store.mu. It returns the commit that must be
// durable before the caller responds.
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

// publish makes b's writes visible and recycles b, but does not queue them for the log.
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

// reserveFences returns a ceiling above every fencing token written so far, including b's.
func (s *Store) reserveFences(b *builder) claim.Fence {
	ceil := s.mu.last.ceil
	if top := max(b.fenceMax, claim.Fence(b.now)); top >= ceil {
		ceil = max(top, s.mu.floor) + claim.Fence(fenceReserve/time.Microsecond)
	}
	return ceil
}

// waitDurable waits until c, or the latest commit if c is nil, is on disk. Reads wait too, because
// a response must not depend on a write that a crash could undo.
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

// latestCommit returns the newest commit if it is not yet durable, and c otherwise.
func (s *Store) latestCommit(c *commit) *commit {
	if last := s.syncer.last.Load(); last != nil && last.seq > s.syncer.synced.Load() {
		return last
	}
	return c
}

// heartbeat writes an empty commit, which checks that the disk responds and persists store time.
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

// syncer writes the log with group commit. Commits that arrive during one sync share the next.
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
		busy    bool // the log is being written, by the syncer's goroutine or by syncInline
		stopped bool
	}
}

func (y *syncer) start(s *Store) {
	y.wal, y.fatal = s.wal, s.cfg.Fatal
	y.wake, y.done = make(chan struct{}, 1), make(chan struct{})
	y.synced.Store(s.mu.last.seq)
	go y.run()
}

// buffer returns a recycled buffer for operations, or nil.
func (y *syncer) buffer() []byte {
	if b, ok := y.buffers.Get().(*[]byte); ok {
		return (*b)[:0]
	}
	return nil
}

// enqueue queues c for the syncer's goroutine. If tryInline is set and the log is idle, it instead
// reserves the log and returns true. The caller must then write c itself with syncInline.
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

// release marks the log idle, and wakes the goroutine if it has work.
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
		if y.mu.busy { // syncInline is running, and will wake this loop when it is done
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

// sync makes a group of commits durable and wakes their waiters.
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

// stop syncs the queued commits and closes the log.
func (y *syncer) stop() error {
	y.mu.Lock()
	y.mu.stopped = true
	y.mu.Unlock()
	notify(y.wake)
	<-y.done
	return y.wal.close()
}
