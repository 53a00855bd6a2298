package runs

import (
	"cmp"
	"slices"

	"github.com/warifu/warifu/internal/filelog"
)

// state is where a run is in its life.
type state uint8

const (
	beginning state = iota // its Begin waits for the disk
	open
	ending  // its end waits for the disk
	waiting // to be reconciled
	removed // void or settled, or Begin gave up
)

// item is one run that is held.
type item struct {
	id    uint64
	state state
	entry Entry
	// at is the place of its first record that the log has to keep; while that is
	// being written, a place that is not behind it.
	at   filelog.Cursor
	size int64 // what it counts for
}

// items are in order of their IDs, which is the order of Begin.
type items struct {
	list    []*item
	removed int // of them
	lastID  uint64
	// finished indexes the items that have a completion.
	finished map[eventKey][]*item
}

type eventKey struct{ consumer, eventID string }

func (it *item) key() eventKey { return eventKey{it.entry.Consumer, it.entry.EventID} }

// finish sets an item's completion.
func (s *items) finish(it *item, c *Completion) {
	if s.finished == nil {
		s.finished = map[eventKey][]*item{}
	}
	if !it.entry.Ran {
		s.finished[it.key()] = append(s.finished[it.key()], it)
	}
	it.entry.Ran, it.entry.Completion = true, c
}

// add gives an item its ID.
func (s *items) add(it *item) {
	s.lastID++
	it.id = s.lastID
	s.list = append(s.list, it)
}

// find returns nil for what is not held.
func (s *items) find(id uint64) *item {
	i, ok := slices.BinarySearchFunc(s.list, id, func(it *item, id uint64) int { return cmp.Compare(it.id, id) })
	if !ok || s.list[i].state == removed {
		return nil
	}
	return s.list[i]
}

// remove keeps the list at most twice as long as what is in it.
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

// oldest is the first place that the log has to keep, or most when that is earlier.
func (s *items) oldest(limit filelog.Cursor) filelog.Cursor {
	for _, it := range s.list {
		if it.state != removed {
			limit = min(limit, it.at)
		}
	}
	return limit
}

// replay takes in a batch that the log has; batches come in order. What one run has
// may be there twice, because it was written again before a file was removed; its
// end may stand without its begin, once that is settled.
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

// begun: an ID that is not new is a copy, and the log may forget the first one.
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

// ended: the last end of a run is the one that its caller knows of.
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
