package filelog

import (
	"errors"
	"fmt"
	"io/fs"
)

// Remove deletes records up to and including upTo. It deletes only whole files, so some of those
// records can remain and be read again after a restart. If upTo is the log's last record, all
// records are deleted. Files are unlinked, not overwritten.
//
// Remove returns [ErrInvalid] if upTo has not been written yet, [ErrBroken], or a file system
// error. It returns [ErrFull] if it has deleted the older files but has no disk space to start
// a new one. It is safe to retry.
func (l *Log) Remove(upTo Cursor) error {
	l.files.Lock()
	defer l.files.Unlock()
	l.mu.Lock()
	err, next, active := l.checkWritable(), l.active().next, *l.active()
	l.mu.Unlock()
	if err != nil {
		return err
	}
	if upTo >= next {
		return fmt.Errorf("%w: record %d has not been written yet", ErrInvalid, upTo)
	}
	if err := l.removeOldest(upTo); err != nil {
		return err
	}
	if active.records() == 0 || active.next > upTo+1 {
		return nil
	}
	// The file being appended to must be deleted too, so start a new one first.
	if err := l.rotate(); err != nil {
		return err
	}
	return l.removeOldest(upTo)
}

// removeOldest deletes the files that have no record past upTo, except the one being appended to.
// It syncs after each deletion, so that a crash cannot leave a gap in the sequence of files.
func (l *Log) removeOldest(upTo Cursor) error {
	for {
		l.mu.Lock()
		oldest, last := l.mu.segments[0], len(l.mu.segments) == 1
		l.mu.Unlock()
		if last || oldest.next > upTo+1 {
			return nil
		}
		if err := l.fs.Remove(l.path(oldest.first)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s: %w", segmentName(oldest.first), err)
		}
		l.mu.Lock()
		l.mu.segments = l.mu.segments[1:]
		l.mu.counts.removed += oldest.records()
		l.mu.Unlock()
		if err := l.fs.SyncDir(l.cfg.Dir); err != nil {
			return l.markBroken(err)
		}
	}
}
