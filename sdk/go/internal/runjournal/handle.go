package runjournal

import (
	"fmt"

	"github.com/warifu/warifu/sdk/go/shared/filelog"
)

// Handle is an unprotected run in flight. The journal already holds the run's begin record, and has
// reserved space for a small end record. End the run once, with Ran, Void or Unknown. A Handle is
// safe for concurrent use.
type Handle struct {
	journal *Journal
	item    *item
}

// Mark identifies the run to Journal.Settled.
func (h *Handle) Mark() Mark { return Mark{ids: []uint64{h.item.id}} }

// Ran records that the run finished, waiting at most 10 s for the disk. A result body that does not
// fit in the journal is replaced by its SHA-256.
//
// It can return ErrEnded, ErrBroken, or ErrFull if the disk is full. After ErrBroken or ErrFull,
// the run is still open and may be ended again. The failed write may have reached the disk, so a
// restart may find the run either finished or with an unknown outcome.
func (h *Handle) Ran(c Completion) error {
	j, it := h.journal, h.item
	if err := h.markEnding(); err != nil {
		return fmt.Errorf("journal of unprotected runs: record a finished run: %w", err)
	}
	kept, rec := h.fitCompletion(&c)
	ctx, cancel := diskContext()
	defer cancel()
	size := filelog.Size(len(rec))
	err := j.write(ctx, rec, func(filelog.Cursor) {
		h.resize(max(endReserveBytes, size), size)
		it.state = waiting
		j.mu.finish(it, &kept)
	})
	if err != nil {
		j.mu.Lock()
		defer j.mu.Unlock()
		h.resize(max(endReserveBytes, size), endReserveBytes)
		it.state = open
		return fmt.Errorf("journal of unprotected runs: record a finished run: %w", err)
	}
	return nil
}

// fitCompletion truncates c until it fits in the journal, and reserves space for its record.
func (h *Handle) fitCompletion(c *Completion) (kept Completion, rec []byte) {
	j := h.journal
	for level := range truncationLevels {
		var ok bool
		if kept, rec, ok = c.truncate(h.item.id, level); !ok {
			continue
		}
		size := filelog.Size(len(rec))
		j.mu.Lock()
		ok = size <= endReserveBytes || j.mu.bytes+size-endReserveBytes <= j.cfg.BytesMax
		if ok {
			h.resize(endReserveBytes, max(endReserveBytes, size)) // Ran frees any excess after the write
		}
		j.mu.Unlock()
		if ok {
			break // always reached, because the most truncated form fits the reserved space
		}
	}
	return kept, rec
}

// resize changes the bytes accounted for the run's end record. The caller holds mu.
func (h *Handle) resize(from, to int64) {
	h.journal.mu.bytes += to - from
	h.item.size += to - from
}

// markEnding ensures that only one caller ends the run.
func (h *Handle) markEnding() error {
	h.journal.mu.Lock()
	defer h.journal.mu.Unlock()
	if err := h.journal.usable(); err != nil {
		return err
	}
	if h.item.state != open {
		return ErrEnded
	}
	h.item.state = ending
	return nil
}

// Void records that the run had no side effects and needs no reconciliation. If the process crashes
// before that is durable, the run's outcome is unknown. Void can return ErrEnded, or ErrBroken
// after Close.
func (h *Handle) Void() error {
	err := h.end(func() { h.journal.drop(h.item, true) })
	if err != nil {
		return fmt.Errorf("journal of unprotected runs: record a released run: %w", err)
	}
	ctx, cancel := diskContext()
	defer cancel()
	_ = h.journal.flushForgets(ctx) // on failure, the run's removal is recorded with the next write
	return nil
}

// Unknown records that the run's outcome is unknown. This needs no write, because a lone begin
// record means the same. Unknown can return ErrEnded, or ErrBroken after Close.
func (h *Handle) Unknown() error {
	err := h.end(func() {
		h.resize(endReserveBytes, 0)
		h.item.state = waiting
	})
	if err != nil {
		return fmt.Errorf("journal of unprotected runs: record a run with an unknown outcome: %w", err)
	}
	return nil
}

// end calls update with mu held if the run is still open.
func (h *Handle) end(update func()) error {
	j := h.journal
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.mu.closed {
		return fmt.Errorf("%w: the journal is closed", ErrBroken)
	}
	if h.item.state != open {
		return ErrEnded
	}
	update()
	return nil
}
