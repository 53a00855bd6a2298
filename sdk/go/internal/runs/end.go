package runs

import (
	"fmt"

	"github.com/warifu/warifu/internal/filelog"
)

// Begun is a run under way. It is ended once: by Ran, Void or Unknown. It is safe for
// concurrent use.
type Begun struct {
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
func (o *Begun) Ran(c Completion) error {
	j, it := o.journal, o.item
	if err := o.leave(); err != nil {
		return fmt.Errorf("journal of unprotected runs: record a finished run: %w", err)
	}
	kept, rec := o.place(&c)
	ctx, cancel := timeout()
	defer cancel()
	err := j.write(ctx, it, rec)
	j.mu.Lock()
	defer j.mu.Unlock()
	size := filelog.Size(len(rec))
	if err != nil {
		o.resize(max(endRoom, size), endRoom)
		it.state = open
		return fmt.Errorf("journal of unprotected runs: record a finished run: %w", err)
	}
	o.resize(max(endRoom, size), size)
	it.state = waiting
	j.mu.finish(it, &kept)
	return nil
}

// place makes room for what ended the run, in the place of what Begin reserved, and
// returns what fits.
func (o *Begun) place(c *Completion) (kept Completion, rec []byte) {
	j := o.journal
	for without := range forms {
		var ok bool
		if kept, rec, ok = c.form(o.item.id, without); !ok {
			continue
		}
		size := filelog.Size(len(rec))
		j.mu.Lock()
		ok = size <= endRoom || j.mu.bytes+size-endRoom <= j.cfg.BytesMax
		if ok {
			o.resize(endRoom, max(endRoom, size)) // what is not needed is free once it is written
		}
		j.mu.Unlock()
		if ok {
			break // always with the last
		}
	}
	return kept, rec
}

// resize counts the run's end as to instead of from; mu is held.
func (o *Begun) resize(from, to int64) {
	o.journal.mu.bytes += to - from
	o.item.size += to - from
}

// leave takes a run that is under way out of it: one caller ends it.
func (o *Begun) leave() error {
	o.journal.mu.Lock()
	defer o.journal.mu.Unlock()
	if err := o.journal.usable(); err != nil {
		return err
	}
	if o.item.state != open {
		return ErrEnded
	}
	o.item.state = ending
	return nil
}

// Void notes that nothing happened, so that there is nothing to reconcile. Where the
// disk cannot have that now it has it later, and a crash before that makes it a run
// that may have run. Errors: ErrEnded, and ErrBroken once the journal is closed.
func (o *Begun) Void() error {
	err := o.end(func() { o.journal.drop(o.item, true) })
	if err != nil {
		return fmt.Errorf("journal of unprotected runs: record a released run: %w", err)
	}
	ctx, cancel := timeout()
	defer cancel()
	_ = o.journal.tell(ctx) // what could not be written is written with the next
	return nil
}

// Unknown notes that nobody knows whether the effect happened. That is what the disk
// has already. Errors: ErrEnded, and ErrBroken once the journal is closed.
func (o *Begun) Unknown() error {
	err := o.end(func() {
		o.resize(endRoom, 0)
		o.item.state = waiting
	})
	if err != nil {
		return fmt.Errorf("journal of unprotected runs: record a run with an unknown outcome: %w", err)
	}
	return nil
}

// end ends a run without asking the disk.
func (o *Begun) end(how func()) error {
	j := o.journal
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.mu.closed {
		return fmt.Errorf("%w: the journal is closed", ErrBroken)
	}
	if o.item.state != open {
		return ErrEnded
	}
	how()
	return nil
}
