package journal

import (
	"fmt"
	"iter"

	"github.com/warifu/warifu/internal/filelog"
)

// Record is an entry and its place.
type Record struct {
	Entry
	Cursor Cursor
}

// All yields, in order, the entries behind after that were durable when the
// iteration began, and ends with the first error: ErrDamaged, or the file
// system's. It holds one file in memory, and may run beside appends and
// removals; what is removed meanwhile may be left out. It works on a broken
// journal, and not on a closed one.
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

// Front is the oldest file that holds entries.
type Front struct {
	// ID is the file's, for as long as it is there, and of no other file of this
	// or of another journal. What is done once for a file is known by it.
	ID [16]byte
	// Ended: nothing is added to the file any more.
	Ended bool
	// Records are all it holds, in order.
	Records []Record
}

// Front reads the oldest file that holds entries; nil when none does. It may run
// beside appends, and works on a broken journal, as All does.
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

// decode returns a batch's entries and their places.
func decode(found *filelog.Found) ([]Record, error) {
	entries, err := decodeEntries(found.Body, found.Count)
	records := make([]Record, len(entries))
	for i := range entries {
		records[i] = Record{Entry: entries[i], Cursor: found.First + Cursor(i)}
	}
	return records, err
}

// End begins the next file where the one that is written holds entries, so that
// Front's is Ended the next time it is read. Errors are those of Append.
func (j *Journal) End() error {
	if j == nil {
		return fmt.Errorf("journal: rotate file: %w", errNotConfigured)
	}
	if err := j.log.End(); err != nil {
		return fmt.Errorf("journal: rotate file: %w", err)
	}
	return nil
}

// Remove forgets entries up to and including upTo, whole files only: the last
// entries may stay, and are read again after a restart. Once upTo is the last
// entry there is, nothing stays. Entries are unlinked, not overwritten.
//
// Errors: ErrInvalid when upTo was never given out; ErrBroken; ErrFull when the
// disk has no room to begin the next file (older ones are gone by then); the
// file system's. It is safe to call again.
func (j *Journal) Remove(upTo Cursor) error {
	if j == nil {
		return fmt.Errorf("journal: remove: %w", errNotConfigured)
	}
	if err := j.log.Remove(upTo); err != nil {
		return fmt.Errorf("journal: remove: %w", err)
	}
	return nil
}
