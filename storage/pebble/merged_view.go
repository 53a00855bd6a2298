package pebble

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// view iterates over a snapshot of a key range. Recent writes are in the store's own memtables, as
// unsorted chunks of encoded operations, and older ones are in Pebble. A view merges the two. It
// sorts the memtables' keys lazily, a limited number (a window) at a time.
type view struct {
	chunks   [][]byte
	registry []*registryIndex
	memory   []op     // the current window: the newest operation on each of its keys, sorted
	window   int      // the size of the next window
	rest     keyRange // range left for later windows
	more     bool     // there is another window
	it       *pebble.Iterator
	valid    bool // the iterator is positioned at a key
	key      []byte
	value    []byte
}

// keyRange is the keys from lower up to upper, and the direction to read them in.
// A nil upper is no bound.
type keyRange struct {
	lower, upper []byte
	reverse      bool
}

func (r *keyRange) contains(key []byte) bool {
	return bytes.Compare(key, r.lower) >= 0 && (r.upper == nil || bytes.Compare(key, r.upper) < 0)
}

// compare orders two keys in the range's direction.
func (r *keyRange) compare(a, b []byte) int {
	if r.reverse {
		return bytes.Compare(b, a)
	}
	return bytes.Compare(a, b)
}

func (s *Store) view(ctx context.Context, lower, upper []byte) (*view, error) {
	return s.orderedView(ctx, lower, upper, false)
}

// orderedView returns a view in either direction. It snapshots the memtables before it opens
// Pebble's iterator. In the opposite order, a key that is flushed in between would be in neither.
func (s *Store) orderedView(ctx context.Context, lower, upper []byte, reverse bool) (*view, error) {
	s.mu.Lock()
	chunks := s.mu.memtables.snapshot(lower, upper)
	indexes := s.mu.memtables.registrySnapshot(lower)
	s.mu.Unlock()
	it, err := s.db.NewIterWithContext(ctx, &pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return nil, err
	}
	v := &view{chunks: chunks, registry: indexes, window: windowMin, rest: keyRange{lower, upper, reverse}, more: true, it: it}
	if len(indexes) > 0 && len(chunks) == 0 {
		v.window = registryWindowMin
	}
	if reverse {
		v.valid = it.Last()
	} else {
		v.valid = it.First()
	}
	return v, nil
}

// The first window is small, because most views read only one page. Later windows grow quickly,
// because each costs one pass over the memtables.
const (
	windowMin    = 2048
	windowGrowth = 16
)

// chunkOp is an operation, and the number of its chunk.
type chunkOp struct {
	raw, key []byte
	chunk    int
}

// middleKey estimates the operations' median key from a sample. At least one of them has a smaller
// key. It returns nil if it finds no such key.
func middleKey(all []chunkOp) []byte {
	var sample [63][]byte
	for i := range sample {
		sample[i] = all[i*len(all)/len(sample)].key
	}
	slices.SortFunc(sample[:], bytes.Compare)
	if middle := sample[len(sample)/2]; !bytes.Equal(middle, sample[0]) {
		return middle
	}
	return nil
}

// newestOps builds a window: the newest operation on each of the range's first keys, at most
// limit of them, in the range's order. If the range has more keys, it also returns the remaining range.
func newestOps(chunks [][]byte, span keyRange, limit int) (ops []op, rest keyRange, more bool) {
	var all []chunkOp
	rest = span
	cutAt := func(key []byte) {
		if more = true; span.reverse {
			span.lower, rest.upper = key, key
		} else {
			span.upper, rest.lower = key, key
		}
	}
	trim := func() {
		// Sort by key, then newest first. Within a chunk, newer operations are nearer the end. The
		// raw field runs from an operation to the end of its chunk, so shorter means newer.
		slices.SortFunc(all, func(a, b chunkOp) int {
			return cmp.Or(span.compare(a.key, b.key), cmp.Compare(b.chunk, a.chunk), cmp.Compare(len(a.raw), len(b.raw)))
		})
		if all = slices.CompactFunc(all, func(a, b chunkOp) bool { return bytes.Equal(a.key, b.key) }); len(all) <= limit {
			return
		}
		if span.reverse {
			cutAt(all[limit-1].key)
		} else {
			cutAt(all[limit].key)
		}
		all = all[:limit]
	}
	// halve drops about half of the operations, which is much cheaper than sorting them. A
	// record usually has two, so those that are left still fill most of the window.
	halve := func() {
		if key := middleKey(all); key != nil {
			cutAt(key)
			all = slices.DeleteFunc(all, func(o chunkOp) bool { return !span.contains(o.key) })
		}
		if len(all) > 3*limit { // the sample was poor, or most operations are on a few keys
			trim()
		}
	}
	ordered := slices.All(chunks)
	if span.reverse { // start with the newest chunks, which tend to have the largest keys
		ordered = slices.Backward(chunks)
	}
	for n, chunk := range ordered {
		for o, ok := parseOp(chunk); ok; o, ok = parseOp(chunk) {
			if o.kind != opDeleteRange && span.contains(o.key) {
				if all = append(all, chunkOp{chunk, o.key, n}); len(all) > 4*limit {
					halve()
				}
			}
			chunk = chunk[o.size:]
		}
	}
	trim()
	ops = make([]op, len(all))
	for i := range all {
		ops[i], _ = parseOp(all[i].raw)
	}
	return ops, rest, more
}

// next advances to the next key and reports whether there is one. Call it before the first read.
// v.key and v.value are valid until the next call.
func (v *view) next() bool {
	for {
		if len(v.memory) == 0 && v.more {
			chunks := append(slices.Clip(v.chunks), firstOps(v.registry, v.rest, v.window+1)...) // one more shows where the next window starts
			v.memory, v.rest, v.more = newestOps(chunks, v.rest, v.window)
			v.window *= windowGrowth
		}
		order := 1 // positive if Pebble's key comes first, negative if the memtables' does
		switch {
		case len(v.memory) == 0 && !v.valid:
			return false
		case len(v.memory) == 0:
		case !v.valid:
			order = -1
		default:
			order = v.rest.compare(v.memory[0].key, v.it.Key())
		}
		if order > 0 {
			v.setCurrent(v.it.Key(), v.it.Value())
			v.advance()
			return true
		}
		o := v.memory[0]
		v.memory = v.memory[1:]
		if order == 0 {
			v.advance()
		}
		if o.kind != opDelete {
			v.setCurrent(o.key, o.value)
			return true
		}
	}
}

// windowEnded reports whether the next call of next needs another pass over the memtables.
func (v *view) windowEnded() bool { return len(v.memory) == 0 && v.more }

func (v *view) advance() {
	if v.rest.reverse {
		v.valid = v.it.Prev()
	} else {
		v.valid = v.it.Next()
	}
}

func (v *view) setCurrent(key, value []byte) {
	v.key = append(v.key[:0], key...)
	v.value = append(v.value[:0], value...)
}

func (v *view) close() error { return errors.Join(v.it.Error(), v.it.Close()) }
