package runs

import "fmt"

// Mark says which entries Pending gave.
type Mark struct{ ids []uint64 }

// Of returns the mark of the entries at these places among m's.
func (m Mark) Of(indexes ...int) Mark {
	var of Mark
	for _, i := range indexes {
		of.ids = append(of.ids, m.ids[i])
	}
	return of
}

// Any reports whether it is of any run.
func (m Mark) Any() bool { return len(m.ids) > 0 }

// last is the last of the runs; 0, which no run has, for the zero Mark.
func (m Mark) last() uint64 {
	if len(m.ids) == 0 {
		return 0
	}
	return m.ids[len(m.ids)-1]
}

// Pending returns the first most runs to be reconciled, in the order in which they
// began, and a mark for Settled: those that began after the last one of the given
// mark, and all where that is zero. Runs that are under way are not among them; those
// that were when an earlier process died are, as may have run. It gives the same ones
// until they are settled. The error is ErrBroken once the journal is closed.
func (j *Journal) Pending(after Mark, limit int) ([]Entry, Mark, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.mu.closed {
		return nil, Mark{}, fmt.Errorf("journal of unprotected runs: read: %w: the journal is closed", ErrBroken)
	}
	var entries []Entry
	var m Mark
	for _, it := range j.mu.list {
		if len(entries) >= limit {
			break
		}
		if it.state == waiting && it.id > after.last() {
			entries, m.ids = append(entries, it.entry), append(m.ids, it.id)
		}
	}
	return entries, m, nil
}

// Finished returns the first pending run of an event that has a completion.
func (j *Journal) Finished(consumer, eventID string) (Entry, bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if found := j.mu.finished[eventKey{consumer, eventID}]; len(found) > 0 {
		return found[0].entry, true
	}
	return Entry{}, false
}

// Settled forgets what was reconciled. It is safe to call again. After an error
// (ErrBroken, ErrFull or the file system's) they are not pending any more, and may be
// after a restart. Without whole files that can go, the disk keeps what is in them.
func (j *Journal) Settled(m Mark) error {
	if err := j.settle(m.ids); err != nil {
		return fmt.Errorf("journal of unprotected runs: mark runs as reconciled: %w", err)
	}
	return nil
}

func (j *Journal) settle(ids []uint64) error {
	j.mu.Lock()
	if j.mu.closed {
		j.mu.Unlock()
		return fmt.Errorf("%w: the journal is closed", ErrBroken)
	}
	for _, id := range ids {
		if it := j.mu.find(id); it != nil && it.state == waiting {
			j.drop(it, true)
		}
	}
	j.mu.Unlock()
	ctx, cancel := diskContext()
	defer cancel()
	err := j.flushForgets(ctx)
	if trimmed := j.trim(); err == nil { // makes room where the disk is full
		err = trimmed
	}
	return err
}
