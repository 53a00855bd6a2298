package journal

import (
	"fmt"
	"iter"

	"github.com/warifu/warifu/sdk/go/shared/filelog"
)

// Record is a journal entry and its position in the journal.
type Record struct {
	Entry
	Cursor Cursor
}

// All iterates in order over the entries past the cursor that were durable when the iteration
// started. It stops at the first error, which is ErrDamaged or a file system error.
//
// All holds one file in memory at a time. It can run concurrently with Append and Remove, and may
// omit entries that are removed meanwhile. It works on a failed journal, but not on a closed one.
func (j *Journal) All(after Cursor) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		if j == nil {
			return
		}
		for found, err := range j.log.All(after) {
			var records []Record
			if err == nil {
				records, err = decode(&found)
			}
			for i := range records {
				if records[i].Cursor > after && !yield(records[i], nil) {
					return
				}
			}
			if err != nil {
				yield(Record{}, fmt.Errorf("journal: read: %w", err))
				return
			}
		}
	}
}

// Front is the oldest of the journal's files that holds entries.
type Front struct {
	// ID is stable and unique across all journals, so it can serve as an idempotency key.
	ID [16]byte
	// Ended reports whether the journal has stopped appending to the file.
	Ended bool
	// Records holds all of the file's entries, in order.
	Records []Record
}

// Front reads the oldest file that holds entries, or returns nil if there is none. Like All, it can
// run concurrently with appends and works on a failed journal.
func (j *Journal) Front() (*Front, error) {
	if j == nil {
		return nil, nil
	}
	front, err := j.log.Front()
	if err != nil {
		return nil, fmt.Errorf("journal: read: %w", err)
	}
	if front == nil {
		return nil, nil
	}
	out := &Front{ID: front.ID, Ended: front.Ended}
	for i := range front.Batches {
		records, err := decode(&front.Batches[i])
		if err != nil {
			return nil, fmt.Errorf("journal: read: %w", err)
		}
		out.Records = append(out.Records, records...)
	}
	return out, nil
}

func decode(found *filelog.Found) ([]Record, error) {
	entries, err := decodeEntries(found.Body, found.Count)
	records := make([]Record, len(entries))
	for i := range entries {
		records[i] = Record{Entry: entries[i], Cursor: found.First + Cursor(i)}
	}
	return records, err
}

// End starts a new file if the current one holds entries, so that Front next returns a file that no
// longer grows. It returns the same errors as Append.
func (j *Journal) End() error {
	if j == nil {
		return fmt.Errorf("journal: rotate file: %w", errNotConfigured)
	}
	if err := j.log.End(); err != nil {
		return fmt.Errorf("journal: rotate file: %w", err)
	}
	return nil
}

// Remove deletes entries up to and including upTo. It unlinks only whole files, so some of those
// entries can remain and be read again. If upTo is the last entry, all entries are deleted. The
// data is not overwritten on disk.
//
// Remove returns ErrInvalid if upTo has not been written, ErrBroken, or a file system error. It
// returns ErrFull if it deleted the older files but cannot start a new one. It is safe to retry.
func (j *Journal) Remove(upTo Cursor) error {
	if j == nil {
		return fmt.Errorf("journal: remove: %w", errNotConfigured)
	}
	if err := j.log.Remove(upTo); err != nil {
		return fmt.Errorf("journal: remove: %w", err)
	}
	return nil
}
