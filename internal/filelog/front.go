package filelog

import (
	"crypto/sha256"
	"encoding/binary"
)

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

// Front reads the oldest file that holds records, or returns nil if there is none. Like
// [Log.All], it can run concurrently with appends and works on a failed log.
func (l *Log) Front() (*Front, error) {
	l.mu.Lock()
	active := l.active().first // read first, so that a file reported as Ended is complete
	l.mu.Unlock()
	seg, err := l.segmentAfter(0, ^Cursor(0))
	if err != nil || seg == nil {
		return nil, err
	}
	batches, err := l.read(seg, 0)
	if err != nil {
		return nil, err
	}
	if len(batches) == 0 { // it was removed meanwhile
		return nil, nil
	}
	return &Front{ID: seg.id(), Ended: seg.first < active, Batches: batches}, nil
}

// End starts a new file if the current one holds records, so that the next [Log.Front] call
// returns an ended file. It returns the same errors as [Log.Append].
func (l *Log) End() error {
	l.files.Lock()
	defer l.files.Unlock()
	l.mu.Lock()
	err, empty := l.checkWritable(), l.active().records() == 0
	l.mu.Unlock()
	if err == nil && !empty {
		err = l.rotate()
	}
	return err
}

// id derives the file's ID. It hashes the nonce, which must stay secret.
func (s *segment) id() (id [16]byte) {
	b := binary.LittleEndian.AppendUint64([]byte("warifu/journal/file/"), s.nonce)
	sum := sha256.Sum256(binary.LittleEndian.AppendUint64(b, uint64(s.first)))
	copy(id[:], sum[:])
	return id
}
