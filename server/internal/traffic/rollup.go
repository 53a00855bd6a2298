package traffic

import (
	"cmp"
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"github.com/warifu/warifu/server/internal/metrics"
	"github.com/warifu/warifu/storage/codec"
)

// Overflow is the catch-all name under which claims are counted when there are too many consumers
// or tenants to count each separately.
const Overflow = ""

// Counts holds a number of claims for each claim.Decision.
type Counts [metrics.Decisions]int64

// Add adds other to c.
func (c *Counts) Add(other *Counts) {
	for d, n := range other {
		c[d] += n
	}
}

// Total returns the number of claims.
func (c *Counts) Total() (total int64) {
	for _, n := range c {
		total += n
	}
	return total
}

// Rollup holds the counts of one time period by name. In a tenant's rollup, the names are
// consumers. In the installation-wide rollup, they are tenant IDs.
type Rollup map[string]*Counts

// Add adds c to the counts of name.
func (r Rollup) Add(name string, c *Counts) {
	sum := r[name]
	if sum == nil {
		sum = &Counts{}
		r[name] = sum
	}
	sum.Add(c)
}

// Total returns the sum over all names.
func (r Rollup) Total() (total Counts) {
	for _, c := range r {
		total.Add(c)
	}
	return total
}

// Busiest returns the names in descending order of their totals.
func (r Rollup) Busiest() []string {
	type ranked struct {
		name  string
		total int64
	}
	ranks := make([]ranked, 0, len(r))
	for name, c := range r {
		ranks = append(ranks, ranked{name, c.Total()})
	}
	slices.SortFunc(ranks, func(a, b ranked) int { return cmp.Or(cmp.Compare(b.total, a.total), cmp.Compare(a.name, b.name)) })
	names := make([]string, len(ranks))
	for i := range ranks {
		names[i] = ranks[i].name
	}
	return names
}

// Limits bounds the number of names in a Rollup. Consumers that are declared with a policy have
// their own limit, so that arbitrary names sent by clients cannot displace them.
type Limits struct {
	Declared, Undeclared int
	IsDeclared           func(name string) bool
}

// Trim keeps the busiest names that fit the limits and moves the rest to Overflow.
func (r Rollup) Trim(l Limits) {
	if len(r) <= min(l.Declared, l.Undeclared) {
		return
	}
	for _, name := range r.Busiest() {
		if name == Overflow {
			continue
		}
		free := &l.Undeclared
		if l.IsDeclared(name) {
			free = &l.Declared
		}
		if *free--; *free < 0 {
			r.Add(Overflow, r[name])
			delete(r, name)
		}
	}
}

// formatVersion is the first byte of every stored value.
const formatVersion = 1

var errUnreadable = errors.New("the value is corrupt or has an unknown version")

// encode writes, for each name: its length, its bytes, a bit mask of the decisions
// that occurred, and their counts. All numbers are unsigned varints.
func (r Rollup) encode() []byte {
	b := []byte{formatVersion}
	for _, name := range slices.Sorted(maps.Keys(r)) {
		var mask uint64
		var counts []byte
		for d, n := range r[name] {
			if n > 0 {
				mask |= 1 << d
				counts = binary.AppendUvarint(counts, uint64(n))
			}
		}
		b = codec.AppendBytes(b, name)
		b = append(binary.AppendUvarint(b, mask), counts...)
	}
	return b
}

// entry is one name and its counts, decoded from a stored rollup.
type entry struct {
	name   string
	counts Counts
}

// decodeRollup overwrites buf with the entries of a value. It ignores decisions that
// a later release has added. After an error, it returns no entries.
func decodeRollup(buf []entry, value []byte) ([]entry, error) {
	in, err := fieldsOf(value)
	if err != nil {
		return nil, err
	}
	entries := buf[:0]
	for in.More() {
		e := entry{name: string(in.Bytes())}
		for d, mask := 0, in.Uint63(); mask != 0; d, mask = d+1, mask>>1 {
			if mask&1 == 0 {
				continue
			}
			if n := in.Uint63(); d < len(e.counts) {
				e.counts[d] = n
			}
		}
		entries = append(entries, e)
	}
	if !in.Done() {
		return nil, errUnreadable
	}
	return entries, nil
}

func rollupOf(entries []entry) Rollup {
	r := make(Rollup, len(entries))
	for i := range entries {
		r.Add(entries[i].name, &entries[i].counts)
	}
	return r
}

// fieldsOf checks a stored value's version byte and returns a reader for the rest. An empty value
// gives an empty reader.
func fieldsOf(value []byte) (codec.Reader, error) {
	switch {
	case len(value) == 0:
		return codec.Reader{}, nil
	case value[0] != formatVersion:
		return codec.Reader{}, errUnreadable
	}
	return codec.NewReader(value[1:]), nil
}
