package runjournal

import (
	"cmp"
	"slices"

	"github.com/warifu/warifu/sdk/go/shared/filelog"
)

// The journal is an append-only log. Each unprotected run has a begin record, an end record if its
// handler finished, and a forget record once the run is no longer needed. To free space, compaction
// copies the runs that are still needed to the end of the log, and trimming deletes its start. This
// file holds the in-memory index of those runs.

type state uint8

const (
	beginning state = iota // the begin record is being written
	open
	ending  // the end record is being written
	waiting // ended, but not yet reconciled
	removed // the run had no effect, was reconciled, or could not be journaled
)

// item is the in-memory state of one run.
type item struct {
	id    uint64
	state state
	entry Entry
	// at is the log position of the run's begin record. Until that record is written, it is a lower
	// bound.
	at   filelog.Cursor
	size int64 // bytes counted against the journal's size limit
}

// items is the in-memory index of runs, sorted by ID, which is the order in which they began.
type items struct {
	list    []*item
	removed int // number of removed items still in list
	lastID  uint64
	// finished indexes the items that have a completion.
	finished map[eventKey][]*item
}

type eventKey struct{ consumer, eventID string }

func (it *item) key() eventKey { return eventKey{it.entry.Consumer, it.entry.EventID} }

func (s *items) finish(it *item, c *Completion) {
	if s.finished == nil {
		s.finished = map[eventKey][]*item{}
	}
	if !it.entry.Ran {
		s.finished[it.key()] = append(s.finished[it.key()], it)
	}
	it.entry.Ran, it.entry.Completion = true, c
}

func (s *items) add(it *item) {
	s.lastID++
	it.id = s.lastID
	s.list = append(s.list, it)
}

func (s *items) find(id uint64) *item {
	i, ok := slices.BinarySearchFunc(s.list, id, func(it *item, id uint64) int { return cmp.Compare(it.id, id) })
	if !ok || s.list[i].state == removed {
		return nil
	}
	return s.list[i]
}

// remove marks an item as removed. Marked items are deleted once they make up over half the list.
func (s *items) remove(it *item) {
	if rest := slices.DeleteFunc(s.finished[it.key()], func(other *item) bool { return other == it }); len(rest) > 0 {
		s.finished[it.key()] = rest
	} else {
		delete(s.finished, it.key())
	}
	it.state, it.entry = removed, Entry{}
	if s.removed++; s.removed > len(s.list)/2 {
		s.list = slices.DeleteFunc(s.list, func(it *item) bool { return it.state == removed })
		s.removed = 0
	}
}

// oldest returns the first log position that is still needed, but at most the given limit.
func (s *items) oldest(limit filelog.Cursor) filelog.Cursor {
	for _, it := range s.list {
		if it.state != removed {
			limit = min(limit, it.at)
		}
	}
	return limit
}

// replay applies the next batch of log records to the index while the journal is being opened. It
// must tolerate two copies of a run, left by compaction, and an end record whose begin record was
// trimmed.
func (s *items) replay(body []byte, count int, first filelog.Cursor) error {
	f := filelog.NewFields(body)
	for i := range count {
		kind := f.Take(1)
		if kind == nil {
			break
		}
		switch kind[0] {
		case kindBegun:
			id := f.Unsigned()
			s.replayBegun(id, readRun(f), first+filelog.Cursor(i))
		case kindEnded:
			id := f.Unsigned()
			s.replayEnded(id, readCompletion(f))
		case kindForget:
			for range f.Length(forgetMax) {
				s.replayForget(f.Unsigned())
			}
		default:
			return ErrDamaged
		}
	}
	if !f.Whole() {
		return ErrDamaged
	}
	return nil
}

// replayBegun adds a run. A known ID is a copy from compaction, which replaces the original.
func (s *items) replayBegun(id uint64, r Run, at filelog.Cursor) {
	if it := s.find(id); it != nil {
		it.at = at
		return
	}
	it := &item{id: id, state: waiting, entry: Entry{Run: r}, at: at, size: filelog.Size(len(appendBegun(nil, id, &r)))}
	i, _ := slices.BinarySearchFunc(s.list, id, func(it *item, id uint64) int { return cmp.Compare(it.id, id) })
	s.list = slices.Insert(s.list, i, it)
	s.lastID = max(s.lastID, id)
}

// replayEnded sets a run's completion. After a retried write, the last end record wins.
func (s *items) replayEnded(id uint64, c *Completion) {
	s.lastID = max(s.lastID, id)
	it := s.find(id)
	if it == nil {
		return
	}
	if it.entry.Ran {
		it.size -= endSize(id, it.entry.Completion)
	}
	s.finish(it, c)
	it.size += endSize(id, c)
}

func (s *items) replayForget(id uint64) {
	s.lastID = max(s.lastID, id)
	if it := s.find(id); it != nil {
		s.remove(it)
	}
}

func endSize(id uint64, c *Completion) int64 { return filelog.Size(len(appendEnded(nil, id, c))) }
