package runjournal

import "fmt"

// Mark identifies a page of journal entries returned by Pending. Each entry is an unprotected run.
// Pass the Mark to Pending to get the next page, or to Settled to remove the page's entries.
type Mark struct{ ids []uint64 }

// Of returns a Mark for the entries at the given indexes of m.
func (m Mark) Of(indexes ...int) Mark {
	var of Mark
	for _, i := range indexes {
		of.ids = append(of.ids, m.ids[i])
	}
	return of
}

// Any reports whether m has any entries.
func (m Mark) Any() bool { return len(m.ids) > 0 }

// last returns the last run's ID, or 0 if m is empty. IDs start at 1.
func (m Mark) last() uint64 {
	if len(m.ids) == 0 {
		return 0
	}
	return m.ids[len(m.ids)-1]
}

// Pending returns the runs that have ended but are not yet reconciled, oldest first, up to the
// limit. It starts after the given Mark, or at the beginning for a zero Mark. After Close, it
// returns ErrBroken.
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

// Finished returns the first of an event's pending runs that ended with a completion.
func (j *Journal) Finished(consumer, eventID string) (Entry, bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if found := j.mu.finished[eventKey{consumer, eventID}]; len(found) > 0 {
		return found[0].entry, true
	}
	return Entry{}, false
}

// Settled removes reconciled runs. It is idempotent. After a write error, the runs are removed from
// memory but may reappear after a restart. Their disk space is freed only once a whole journal file
// is no longer needed.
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
	if trimErr := j.trim(); err == nil { // delete unneeded files even after an error, since the disk may be full
		err = trimErr
	}
	return err
}
