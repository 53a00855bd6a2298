package traffic

import (
	"encoding/binary"
	"slices"

	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/codec"
)

// Each server process (a writer) periodically flushes its claim counts by adding them to a tenant's
// stored traffic rows. Every flush also updates one extra row, the guard, so that concurrent or
// retried flushes neither lose counts nor add them twice.

const (
	guardKey = "t/guard"
	// guardWritersMax limits the writers that a guard remembers. A retried flush can be counted
	// twice only if this many other writers have flushed since its first try.
	guardWritersMax = 128
)

// guard is the decoded guard row. Its revision serializes all writes to the tenant's traffic rows.
// It lists each writer's latest flush, so a retry can tell that its flush is already stored.
type guard struct {
	revision int64
	flushes  []flushID // most recent first
}

type flushID struct {
	writer string
	number int64
}

func (g *guard) record(id flushID) {
	others := slices.DeleteFunc(g.flushes, func(f flushID) bool { return f.writer == id.writer })
	g.flushes = append([]flushID{id}, others[:min(len(others), guardWritersMax-1)]...)
}

// nextRow encodes the guard with its revision incremented.
func (g *guard) nextRow() activity.Row {
	b := binary.AppendUvarint([]byte{formatVersion}, uint64(g.revision)+1) //nolint:gosec // never negative
	for _, f := range g.flushes {
		b = codec.AppendBytes(b, f.writer)
		b = binary.AppendUvarint(b, uint64(f.number)) //nolint:gosec // never negative
	}
	return activity.Row{Key: guardKey, Value: b}
}

// decodeGuard decodes a guard row. The guard is empty if the row is missing or unreadable.
func decodeGuard(value []byte) (guard, error) {
	if value == nil {
		return guard{}, nil
	}
	in, err := fieldsOf(value)
	if err != nil {
		return guard{}, err
	}
	g := guard{revision: in.Uint63()}
	for in.More() {
		g.flushes = append(g.flushes, flushID{string(in.Bytes()), in.Uint63()})
	}
	if !in.Done() {
		return guard{}, errUnreadable
	}
	return g, nil
}
