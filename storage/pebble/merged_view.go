package pebble

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// view iterates over a snapshot of a key range, merging the memtables with the engine.
type view struct {
	chunks [][]byte
	memory []op     // a window of the newest operations in chunks, sorted
	window int      // the size of the next window
	rest   keyRange // range left for later windows
	more   bool     // there is another window
	it     *pebble.Iterator
	valid  bool // the iterator is positioned at a key
	key    []byte
	value  []byte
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

// view returns an ascending view.
func (s *Store) view(ctx context.Context, lower, upper []byte) (*view, error) {
	return s.orderedView(ctx, lower, upper, false)
}

// orderedView snapshots the memtables before it opens the engine's iterator, so a concurrent flush
// cannot hide a key.
func (s *Store) orderedView(ctx context.Context, lower, upper []byte, reverse bool) (*view, error) {
	s.mu.Lock()
	chunks := s.mu.memtables.snapshot(lower, upper)
	s.mu.Unlock()
	it, err := s.db.NewIterWithContext(ctx, &pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return nil, err
	}
	v := &view{chunks: chunks, window: windowMin, rest: keyRange{lower, upper, reverse}, more: true, it: it}
	if reverse {
		v.valid = it.Last()
	} else {
		v.valid = it.First()
	}
	return v, nil
}

// Memtables are unsorted, and most views read only one page. A view therefore sorts a growing
// window of keys at a time. Each window costs one pass over the memtables.
const (
	windowMin    = 2048
	windowGrowth = 16
)

// newestOps returns, in span's order, the newest operation on each of its first limit keys. If span
// has more keys, rest is the remaining range.
func newestOps(chunks [][]byte, span keyRange, limit int) (ops []op, rest keyRange, more bool) {
	type numbered struct {
		raw, key []byte
		chunk    int
	}
	var all []numbered
	rest = span
	trim := func() {
		slices.SortFunc(all, func(a, b numbered) int { // raw extends to the end of its chunk, so shorter means newer
			return cmp.Or(span.compare(a.key, b.key), cmp.Compare(b.chunk, a.chunk), cmp.Compare(len(a.raw), len(b.raw)))
		})
		if all = slices.CompactFunc(all, func(a, b numbered) bool { return bytes.Equal(a.key, b.key) }); len(all) <= limit {
			return
		}
		if span.reverse {
			span.lower, rest.upper = all[limit-1].key, all[limit-1].key
		} else {
			span.upper, rest.lower = all[limit].key, all[limit].key
		}
		all, more = all[:limit], true
	}
	each := slices.All(chunks)
	if span.reverse { // keys tend to grow, so this narrows the range soonest
		each = slices.Backward(chunks)
	}
	for n, chunk := range each {
		for o, ok := parseOp(chunk); ok; o, ok = parseOp(chunk) {
			if o.kind != opDeleteRange && span.contains(o.key) {
				if all = append(all, numbered{chunk, o.key, n}); len(all) > 2*limit {
					trim()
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
			v.memory, v.rest, v.more = newestOps(v.chunks, v.rest, v.window)
			v.window *= windowGrowth
		}
		order := 1 // the engine's key comes first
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
