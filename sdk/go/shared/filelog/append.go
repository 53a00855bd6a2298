package filelog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"
)

// A log is a series of segment files, in which each appended batch is one frame. Appends wait in a
// queue. One writer goroutine takes several at a time, called a group, and commits them with a
// single write and sync.

const (
	// groupBytesMax limits the size of a group, unless it consists of a single append.
	groupBytesMax = 1 << 20
	// QueueBytesDefault is the default for Config.QueueBytesMax.
	QueueBytesDefault = 4 << 20
)

type pendingAppend struct {
	Batch
	first Cursor
	done  chan error // buffered, because the caller may have stopped waiting
}

func (a *pendingAppend) size() int64 { return Size(len(a.Body)) }

// Append writes a batch atomically, waits until it is durable, and returns the cursor of its first
// record. Batches that arrive during a disk write are grouped into one write and one sync. The log
// uses b.Body until Append returns. If Append returns ctx's error, the log may use b.Body even
// after that.
//
// Append returns [ErrFull], [ErrBroken], ctx's error, or [ErrInvalid] if the batch exceeds the
// configured limits. After any error except ErrInvalid, the batch may still have been written. In
// that case it precedes all later appends.
func (l *Log) Append(ctx context.Context, b Batch) (Cursor, error) {
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	if b.Count < 1 || b.Count > l.cfg.BatchRecordsMax || len(b.Body) > l.cfg.BatchBytesMax {
		return 0, fmt.Errorf("%w: the batch has %d records in %d bytes, but must have 1-%d records in at most %d bytes", ErrInvalid,
			b.Count, len(b.Body), l.cfg.BatchRecordsMax, l.cfg.BatchBytesMax)
	}
	a := &pendingAppend{Batch: b, done: make(chan error, 1)}
	if err := l.enqueue(a); err != nil {
		return 0, err
	}
	select {
	case err := <-a.done:
		return a.first, err
	case <-ctx.Done():
		l.withdraw(a)
		return 0, ctx.Err()
	}
}

func (l *Log) enqueue(a *pendingAppend) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.checkWritable(); err != nil {
		l.mu.counts.failed++
		return err
	}
	if l.mu.queued > 0 && l.mu.queued+a.size() > l.cfg.QueueBytesMax {
		l.mu.counts.full++
		return fmt.Errorf("%w: too many bytes are queued for writing", ErrFull)
	}
	l.mu.queue = append(l.mu.queue, a)
	l.mu.queued += a.size()
	if !l.mu.writing {
		l.mu.writing = true
		l.writer.Go(l.writeLoop) // Close waits for it
	}
	return nil
}

// withdraw removes an append from the queue, unless the writer has already taken it.
func (l *Log) withdraw(a *pendingAppend) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.Index(l.mu.queue, a); i >= 0 {
		l.mu.queue = slices.Delete(l.mu.queue, i, i+1)
		l.mu.queued -= a.size()
	}
}

func (l *Log) writeLoop() {
	for {
		l.files.Lock()
		group := l.takeGroup()
		if len(group) == 0 {
			l.files.Unlock()
			return
		}
		l.commit(group)
		l.files.Unlock()
	}
}

// takeGroup dequeues the next group. The caller locks l.files first, so that the group includes the
// appends that arrived while it waited for that lock, for example during Log.Remove.
func (l *Log) takeGroup() (group []*pendingAppend) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var size int64
	n := 0
	for ; n < len(l.mu.queue); n++ {
		size += l.mu.queue[n].size()
		if n > 0 && size > groupBytesMax {
			break
		}
		l.mu.queued -= l.mu.queue[n].size()
	}
	group = slices.Clone(l.mu.queue[:n])
	l.mu.queue = slices.Delete(l.mu.queue, 0, n)
	l.mu.writing = n > 0
	return group
}

// commit makes a group durable and sends each append its result. l.files is held.
func (l *Log) commit(group []*pendingAppend) {
	fits, err := l.admit(group)
	if err == nil && len(fits) > 0 {
		err = l.flush(fits)
	}
	for _, a := range fits {
		l.finishAppend(a, err)
	}
	if err == nil && len(fits) == len(group) {
		l.files.full = false
	}
}

// admit rejects the appends that would exceed BytesMax and returns the rest. It starts a new
// segment if they do not fit in the current one.
func (l *Log) admit(group []*pendingAppend) (fits []*pendingAppend, err error) {
	l.mu.Lock()
	stored, active, broken := l.bytes(), l.active().size, l.mu.broken
	l.mu.Unlock()
	if broken != nil {
		return group, broken
	}
	var size int64
	for _, a := range group {
		// Allow for the header of a new segment.
		if stored+size+a.size()+headerBytes > l.cfg.BytesMax {
			l.logFullOnce("bound")
			l.finishAppend(a, fmt.Errorf("%w: it holds %d bytes", ErrFull, stored))
			continue
		}
		fits = append(fits, a)
		size += a.size()
	}
	if len(fits) > 0 && active > headerBytes && active+size > l.cfg.SegmentBytes {
		return fits, l.rotate()
	}
	return fits, nil
}

// active returns the segment being written. l.mu is held.
func (l *Log) active() *segment { return &l.mu.segments[len(l.mu.segments)-1] }

// flush durably appends a group to the active segment and makes it visible to readers.
func (l *Log) flush(group []*pendingAppend) error {
	l.mu.Lock()
	seg := *l.active()
	l.mu.Unlock()
	b, oldest, next := l.files.buf[:0], seg.oldest, seg.next
	for _, a := range group {
		f := frame{nonce: seg.nonce, first: next, durable: seg.size, count: a.Count, body: a.Body}
		b = f.append(b)
		a.first = next
		next += Cursor(a.Count) //nolint:gosec // at most BatchRecordsMax
		oldest = min(oldest, a.Oldest)
	}
	if l.files.buf = b; cap(b) > 2*groupBytesMax {
		l.files.buf = nil // do not retain an oversized buffer
	}
	if err := l.writeAndSync(b, seg.size); err != nil {
		return err
	}
	l.files.finalized = next == seg.next
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.counts.appended += uint64(next - seg.next)
	l.mu.counts.groups++
	seg.size, seg.next, seg.oldest = seg.size+int64(len(b)), next, oldest
	*l.active() = seg
	return nil
}

func (l *Log) writeAndSync(b []byte, at int64) error {
	if _, err := l.files.active.WriteAt(b, at); err != nil {
		if !isDiskFull(err) {
			return l.markBroken(fmt.Errorf("write: %w", err))
		}
		// Remove the partial write, so that later appends follow the last complete frame.
		if err := l.files.active.Truncate(at); err != nil {
			return l.markBroken(fmt.Errorf("truncate after a full disk: %w", err))
		}
		if err := l.files.active.Sync(); err != nil {
			return l.markBroken(fmt.Errorf("sync after a full disk: %w", err))
		}
		return l.fullOrBroken(err)
	}
	// After a failed sync, refuse all further writes, even if the cause is just a full disk. The
	// kernel may have discarded the unwritten data, so a second sync could report success although
	// that data never reached the disk.
	if err := l.files.active.Sync(); err != nil {
		return l.markBroken(fmt.Errorf("sync: %w", err))
	}
	return nil
}

// writeFinalFrame appends an empty frame when the log closes. That frame proves that the last group
// was fully written, so recovery can treat damage to the group as corruption rather than an
// interrupted write. A failure here loses no records.
func (l *Log) writeFinalFrame() {
	l.mu.Lock()
	broken := l.mu.broken
	l.mu.Unlock()
	if broken != nil || l.files.finalized {
		return
	}
	if err := l.flush([]*pendingAppend{{Batch: Batch{Oldest: Never}}}); err != nil {
		l.cfg.Logger.Warn("could not write the final frame while closing the log", "log", l.cfg.Name, "error", err)
	}
}

// isDiskFull reports whether freeing disk space would resolve err.
func isDiskFull(err error) bool {
	return !errors.Is(err, errPartialSegment) && (errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT))
}

// fullOrBroken returns ErrFull for a full disk, and marks the log as broken for any other error.
// Appends continue after ErrFull, so the caller must have undone any partial write. l.files is
// held.
func (l *Log) fullOrBroken(err error) error {
	if !isDiskFull(err) {
		return l.markBroken(err)
	}
	l.logFullOnce("disk")
	return fmt.Errorf("%w: %w", ErrFull, err)
}

// markBroken disables all further writes. Durable records remain readable.
func (l *Log) markBroken(cause error) error {
	err := fmt.Errorf("%w: %w", ErrBroken, cause)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.broken == nil {
		l.mu.broken = err
		l.cfg.Logger.Error("log failed and cannot be written until the process restarts",
			"log", l.cfg.Name, "meanwhile", l.cfg.Meanwhile, "error", cause)
	}
	return err
}

func (l *Log) logFullOnce(cause string) {
	if l.files.full {
		return
	}
	l.files.full = true
	l.cfg.Logger.Warn("log is full", "log", l.cfg.Name, "meanwhile", l.cfg.Meanwhile, "cause", cause, "bytes_max", l.cfg.BytesMax)
}

func (l *Log) finishAppend(a *pendingAppend, err error) {
	l.mu.Lock()
	switch {
	case errors.Is(err, ErrFull):
		l.mu.counts.full++
	case err != nil:
		l.mu.counts.failed++
	}
	l.mu.Unlock()
	a.done <- err
}
