package runs

import (
	"fmt"

	"github.com/warifu/warifu/internal/filelog"
)

// Handle is a run under way. It is ended once: by Ran, Void or Unknown. It is safe for
// concurrent use.
type Handle struct {
	journal *Journal
	item    *item
}

// Ran notes that the effect finished. A body that is too long for a record, or for
// the room that is left, is left out: Omitted and SHA256 say so. It waits at most
// 10 s for the disk.
//
// Errors: ErrBroken, ErrEnded; ErrFull when the disk has no space. After the first
// and the last the run is under way still and may be ended again; where it is not, it
// is found after a restart as one that may have run, or did.
func (h *Handle) Ran(c Completion) error {
	j, it := h.journal, h.item
	if err := h.markEnding(); err != nil {
		return fmt.Errorf("journal of unprotected runs: record a finished run: %w", err)
	}
	kept, rec := h.fitCompletion(&c)
	ctx, cancel := diskContext()
	defer cancel()
	err := j.write(ctx, it, rec)
	j.mu.Lock()
	defer j.mu.Unlock()
	size := filelog.Size(len(rec))
	if err != nil {
		h.resize(max(endReserveBytes, size), endReserveBytes)
		it.state = open
		return fmt.Errorf("journal of unprotected runs: record a finished run: %w", err)
	}
	h.resize(max(endReserveBytes, size), size)
	it.state = waiting
	j.mu.finish(it, &kept)
	return nil
}

// fitCompletion makes room for what ended the run, in the place of what Begin reserved, and
// returns what fits.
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
			h.resize(endReserveBytes, max(endReserveBytes, size)) // what is not needed is free once it is written
		}
		j.mu.Unlock()
		if ok {
			break // always with the last
		}
	}
	return kept, rec
}

// resize counts the run's end as to instead of from; mu is held.
func (h *Handle) resize(from, to int64) {
	h.journal.mu.bytes += to - from
	h.item.size += to - from
}

// markEnding takes a run that is under way out of it: one caller ends it.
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

// Void notes that nothing happened, so that there is nothing to reconcile. Where the
// disk cannot have that now it has it later, and a crash before that makes it a run
// that may have run. Errors: ErrEnded, and ErrBroken once the journal is closed.
func (h *Handle) Void() error {
	err := h.end(func() { h.journal.drop(h.item, true) })
	if err != nil {
		return fmt.Errorf("journal of unprotected runs: record a released run: %w", err)
	}
	ctx, cancel := diskContext()
	defer cancel()
	_ = h.journal.flushForgets(ctx) // what could not be written is written with the next
	return nil
}

// Unknown notes that nobody knows whether the effect happened. That is what the disk
// has already. Errors: ErrEnded, and ErrBroken once the journal is closed.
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

// end ends a run without asking the disk.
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
