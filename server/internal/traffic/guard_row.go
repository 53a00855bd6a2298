package traffic

import (
	"encoding/binary"
	"slices"

	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/codec"
)

const (
	guardKey = "t/guard"
	// guardWritersMax limits the writers that a guard remembers. A retry can count twice only if
	// this many other processes wrote since the first try.
	guardWritersMax = 128
)

// guard is the row that serializes all writes to a tenant's traffic rows. It holds
// the latest flush of each writer, which makes retries idempotent.
type guard struct {
	revision int64
	flushes  []flushID // most recent first
}

type flushID struct {
	writer string
	number int64
}

// record replaces the writer's previous flush.
func (g *guard) record(id flushID) {
	others := slices.DeleteFunc(g.flushes, func(f flushID) bool { return f.writer == id.writer })
	g.flushes = append([]flushID{id}, others[:min(len(others), guardWritersMax-1)]...)
}

// nextRow returns the row of the next revision.
func (g *guard) nextRow() activity.Row {
	b := binary.AppendUvarint([]byte{formatVersion}, uint64(g.revision)+1) //nolint:gosec // never negative
	for _, f := range g.flushes {
		b = codec.AppendBytes(b, f.writer)
		b = binary.AppendUvarint(b, uint64(f.number)) //nolint:gosec // never negative
	}
	return activity.Row{Key: guardKey, Value: b}
}

// decodeGuard returns an empty guard after an error.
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
