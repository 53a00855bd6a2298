package runs

import (
	"context"
	"slices"

	"github.com/warifu/warifu/internal/filelog"
)

// compactBytesMax bounds what is moved with one write.
const compactBytesMax = 256 << 10

// write appends a record of a run, behind what the log has to forget; durably, or
// with an error. In memory it is no more than what it says.
func (j *Journal) write(ctx context.Context, it *item, rec []byte) error {
	if j.log == nil {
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
	at := first + filelog.Cursor(b.Count) - 1 //nolint:gosec // one or two
	j.mu.last = max(j.mu.last, at)
	if it.state == beginning { // before moving is let go: nobody removes it
		it.at = at
	}
	return nil
}

// flushForgets has the log forget what it was not told yet.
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

// trim removes the files before the first run that is held. A run that is being
// begun has a place that is not behind its record, and is safe too.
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

// compact makes room in the files: what was held first is written again behind the
// newest, some at a time, and the files before the rest are removed. It gives up
// when the disk does; whoever wanted room hears of that from the disk, too.
func (j *Journal) compact() {
	j.compacting.Lock()
	defer j.compacting.Unlock()
	j.mu.Lock()
	end := j.mu.last // what is behind it was moved
	j.mu.Unlock()
	// Half of what is not held stays: so much is written before it is moved again.
	for j.log.Stats().Bytes > (compactThreshold(j.cfg.BytesMax)+j.cfg.BytesMax)/2 {
		if j.trim() != nil || !j.compactBatch(end) {
			return
		}
	}
}

// compactBatch moves what is held first up to end, and reports whether there was any.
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

// copyOldest are the records of what is held first. What a run ended with stands in the
// same batch, so that both are there or neither.
func (j *Journal) copyOldest(end filelog.Cursor) (moved []*item, b filelog.Batch, offsets []filelog.Cursor) {
	j.mu.Lock()
	defer j.mu.Unlock()
	var held []*item
	for _, it := range j.mu.list {
		if it.state != removed && it.state != beginning && it.at <= end {
			held = append(held, it)
		}
	}
	slices.SortFunc(held, func(a, b *item) int { return int(a.at) - int(b.at) }) //nolint:gosec // far from overflow
	b.Oldest = filelog.Never
	for _, it := range held {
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
