package runjournal

import (
	"context"
	"slices"

	"github.com/warifu/warifu/sdk/go/shared/filelog"
)

// The journal is an append-only log of unprotected runs, with an in-memory index of the live ones.
// Each run has a begin record, an end record if its handler finished, and finally a forget record,
// which removes it. Forget records are queued and go out with the next write.

// compactBytesMax is the target size of one compaction batch.
const compactBytesMax = 256 << 10

// write durably appends rec, preceded by a forget record if one is queued. On success it runs the
// callback with mu held, to update the index. Compaction is blocked until then: it copies runs from
// the index, and would otherwise append the run's old state after rec.
func (j *Journal) write(ctx context.Context, rec []byte, apply func(at filelog.Cursor)) error {
	if j.log == nil {
		j.mu.Lock()
		defer j.mu.Unlock()
		apply(0)
		return nil
	}
	if j.log.Stats().Bytes+filelog.Size(len(rec)) > compactThreshold(j.cfg.BytesMax) {
		j.compact()
	}
	j.compacting.RLock()
	defer j.compacting.RUnlock()
	ids := j.takeUnwritten()
	b := filelog.Batch{Count: 1, Oldest: filelog.Never}
	if len(ids) > 0 {
		b.Body, b.Count = appendForget(nil, ids), 2
	}
	b.Body = append(b.Body, rec...)
	first, err := j.log.Append(ctx, b)
	j.mu.Lock()
	defer j.mu.Unlock()
	if err != nil {
		j.mu.unwritten = append(j.mu.unwritten, ids...)
		return err
	}
	at := first + filelog.Cursor(b.Count) - 1 //nolint:gosec // the count is 1 or 2
	j.mu.last = max(j.mu.last, at)
	apply(at)
	return nil
}

func (j *Journal) flushForgets(ctx context.Context) error {
	if j.log == nil {
		return nil
	}
	j.compacting.RLock()
	defer j.compacting.RUnlock()
	for {
		ids := j.takeUnwritten()
		if len(ids) == 0 {
			return nil
		}
		first, err := j.log.Append(ctx, filelog.Batch{Body: appendForget(nil, ids), Count: 1, Oldest: filelog.Never})
		j.mu.Lock()
		if err != nil {
			j.mu.unwritten = append(j.mu.unwritten, ids...)
			j.mu.Unlock()
			return err
		}
		j.mu.last = max(j.mu.last, first)
		j.mu.Unlock()
	}
}

func (j *Journal) unwritten() int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return len(j.mu.unwritten)
}

func (j *Journal) takeUnwritten() []uint64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	n := min(len(j.mu.unwritten), forgetMax)
	ids := slices.Clone(j.mu.unwritten[:n])
	j.mu.unwritten = slices.Delete(j.mu.unwritten, 0, n)
	return ids
}

// trim deletes the log files before the oldest live run. It cannot delete a run that Begin is still
// writing, because the index already holds a lower bound on that run's position in the log.
func (j *Journal) trim() error {
	if j.log == nil {
		return nil
	}
	j.mu.Lock()
	upTo := j.mu.oldest(j.mu.last+1) - 1
	j.mu.Unlock()
	if upTo == 0 {
		return nil
	}
	return j.log.Remove(upTo)
}

// compact copies the oldest live runs to the end of the log and deletes the files that held them.
// It stops silently at a disk error, which the caller's own append then reports.
func (j *Journal) compact() {
	j.compacting.Lock()
	defer j.compacting.Unlock()
	j.mu.Lock()
	end := j.mu.last // later records are copies from this compaction
	j.mu.Unlock()
	// Shrink to 1.5 times BytesMax, which leaves headroom before the next compaction.
	for j.log.Stats().Bytes > (compactThreshold(j.cfg.BytesMax)+j.cfg.BytesMax)/2 {
		if j.trim() != nil || !j.compactBatch(end) {
			return
		}
	}
}

// compactBatch copies one batch of runs, taken from positions up to the given cursor, and reports
// whether it copied any.
func (j *Journal) compactBatch(end filelog.Cursor) bool {
	moved, b, offsets := j.copyOldest(end)
	if len(moved) == 0 {
		return false
	}
	ctx, cancel := diskContext()
	defer cancel()
	first, err := j.log.Append(ctx, b)
	if err != nil {
		return false
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.mu.last = max(j.mu.last, first+filelog.Cursor(b.Count)-1) //nolint:gosec // at most batchRecordsMax
	for i, it := range moved {
		it.at = first + offsets[i]
	}
	return true
}

// copyOldest encodes the oldest live runs. A run's begin and end records share a batch, so they are
// written atomically.
func (j *Journal) copyOldest(end filelog.Cursor) (moved []*item, b filelog.Batch, offsets []filelog.Cursor) {
	j.mu.Lock()
	defer j.mu.Unlock()
	var live []*item
	for _, it := range j.mu.list {
		if it.state != removed && it.state != beginning && it.at <= end {
			live = append(live, it)
		}
	}
	slices.SortFunc(live, func(a, b *item) int { return int(a.at) - int(b.at) }) //nolint:gosec // far from overflow
	b.Oldest = filelog.Never
	for _, it := range live {
		if len(b.Body) >= compactBytesMax || b.Count+2 > batchRecordsMax {
			break
		}
		moved, offsets = append(moved, it), append(offsets, filelog.Cursor(b.Count)) //nolint:gosec // at most batchRecordsMax
		b.Body, b.Count = appendBegun(b.Body, it.id, &it.entry.Run), b.Count+1
		if it.entry.Ran {
			b.Body, b.Count = appendEnded(b.Body, it.id, it.entry.Completion), b.Count+1
		}
	}
	return moved, b, offsets
}
