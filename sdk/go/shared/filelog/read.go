package filelog

import (
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"slices"
)

// Found is a stored batch and the cursor (sequence number) of its first record. The other records
// have consecutive cursors.
type Found struct {
	Batch
	First Cursor
}

// Last returns the cursor of the batch's last record.
func (f *Found) Last() Cursor { return f.First + Cursor(f.Count) - 1 } //nolint:gosec // at most BatchRecordsMax

// All iterates in order over the batches that contain records after the given cursor and were
// durable when the iteration started. It stops at the first error, which is [ErrDamaged] or a file
// system error. It does not fill in Batch.Oldest.
//
// The log is a series of files, called segments, and All holds one in memory at a time. It can run
// concurrently with Append and Remove, and may omit batches that are removed during the iteration.
// It still works after a write error has disabled appends, but returns [ErrBroken] if the log is
// closed.
func (l *Log) All(after Cursor) iter.Seq2[Found, error] {
	return func(yield func(Found, error) bool) {
		l.mu.Lock()
		end := l.active().next
		l.mu.Unlock()
		for {
			seg, err := l.segmentAfter(after, end)
			if err == nil && seg == nil {
				return
			}
			var batches []Found
			if err == nil {
				batches, err = l.read(seg, after)
			}
			for i := range batches {
				if batches[i].First >= end {
					return
				}
				if after = batches[i].Last(); !yield(batches[i], nil) {
					return
				}
			}
			if err != nil {
				yield(Found{}, err)
				return
			}
		}
	}
}

// segmentAfter returns the first segment with a record strictly between the two cursors, or nil.
func (l *Log) segmentAfter(after, end Cursor) (*segment, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.closed {
		return nil, fmt.Errorf("%w: it is closed", ErrBroken)
	}
	for i := range l.mu.segments {
		if seg := l.mu.segments[i]; seg.next > after+1 && seg.first < end && seg.records() > 0 {
			return &seg, nil
		}
	}
	return nil, nil
}

// read returns seg's batches that have records past the cursor, or none if seg has been removed.
func (l *Log) read(seg *segment, after Cursor) ([]Found, error) {
	data, err := l.fs.ReadFile(l.path(seg.first))
	if err != nil {
		if errors.Is(err, fs.ErrNotExist) && !l.hasSegment(seg.first) {
			return nil, nil
		}
		return nil, fmt.Errorf("%s: %w", segmentName(seg.first), err)
	}
	var batches []Found
	s, err := l.cfg.scan(data[:min(int64(len(data)), seg.size)], func(f *frame) error {
		b := Found{Batch: Batch{Body: f.body, Count: f.count}, First: f.first}
		if f.count > 0 && b.Last() > after {
			batches = append(batches, b)
		}
		return nil
	})
	if err == nil && (s.next != seg.next || s.first != seg.first) {
		err = ErrDamaged
	}
	if err != nil {
		return batches, fmt.Errorf("%s at byte %d: %w", segmentName(seg.first), s.size, err)
	}
	return batches, nil
}

// hasSegment reports whether the log still lists the segment that starts at the given cursor. It
// waits for a running Remove, which unlinks each file before it updates the list.
func (l *Log) hasSegment(first Cursor) bool {
	l.files.Lock()
	defer l.files.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.mu.segments, func(s segment) bool { return s.first == first })
}

// Front is the oldest file that holds records.
type Front struct {
	// ID identifies the file. It never changes and is unique across all logs, so it can serve
	// as an idempotency key for processing the file.
	ID [16]byte
	// Ended reports whether the log has stopped appending to the file.
	Ended bool
	// Batches holds all of the file's batches, in order.
	Batches []Found
}

// Front reads the oldest file that holds records, or returns nil if there is none. Like [Log.All],
// it can run concurrently with appends and works after a write error.
func (l *Log) Front() (*Front, error) {
	l.mu.Lock()
	active := l.active().first // noted before the file is read, so that a file reported as Ended has all its batches
	l.mu.Unlock()
	seg, err := l.segmentAfter(0, ^Cursor(0))
	if err != nil || seg == nil {
		return nil, err
	}
	batches, err := l.read(seg, 0)
	if err != nil {
		return nil, err
	}
	if len(batches) == 0 { // the file was removed meanwhile
		return nil, nil
	}
	return &Front{ID: seg.id(), Ended: seg.first < active, Batches: batches}, nil
}
