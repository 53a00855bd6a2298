package quota

import (
	"bytes"
	"cmp"
	"encoding/json"
	"math"
	"math/bits"
	"slices"
	"strconv"

	"github.com/warifu/warifu/storage/claim"
)

// others is the name under which consumers beyond ConsumersMax are counted.
const others = ""

const (
	binsMax         = 256 // per histogram
	consumerBinsMax = 64
	consumerBinsMin = 3 // merging may leave two bins for records that expire, and one for those that never do
)

// bin is a histogram bucket. It counts the records that expire in the time range [from, until].
type bin struct {
	from, until claim.Time
	Counts
}

// at estimates how many of the bin's records are unexpired at the given time, assuming that their
// expiries are evenly spread.
func (b *bin) at(now claim.Time) Counts {
	switch {
	case now >= b.until:
		return Counts{}
	case now < b.from:
		return b.Counts
	}
	share := float64(b.until-now) / float64(b.until-b.from)
	part := func(n int64) int64 { return int64(math.Round(float64(n) * share)) }
	return Counts{Keys: part(b.Keys), Bytes: part(b.Bytes), Completed: part(b.Completed), Lapsed: part(b.Lapsed)}
}

func (b *bin) add(o *bin) {
	b.from, b.until, b.Counts = min(b.from, o.from), max(b.until, o.until), b.plus(o.Counts)
}

// MarshalJSON writes an array, because field names would triple the size of the stored counters.
func (b *bin) MarshalJSON() ([]byte, error) {
	out := append(make([]byte, 0, 64), '[')
	for _, n := range [...]int64{int64(b.from), int64(b.until - b.from), b.Keys, b.Bytes, b.Completed, b.Lapsed, b.InDoubt} {
		out = append(strconv.AppendInt(out, n, 10), ',')
	}
	out[len(out)-1] = ']'
	return out, nil
}

// UnmarshalJSON reads what MarshalJSON writes.
func (b *bin) UnmarshalJSON(data []byte) error {
	n, err := parseBin(data)
	*b = bin{claim.Time(n[0]), claim.Time(n[0] + n[1]), Counts{Keys: n[2], Bytes: n[3], Completed: n[4], Lapsed: n[5], InDoubt: n[6]}}
	return err
}

// parseBin reads a JSON array of integers. Every sync reads hundreds of bins, so the form that
// MarshalJSON writes bypasses package json, which is several times slower.
func parseBin(data []byte) (n [7]int64, err error) {
	rest := bytes.TrimSuffix(bytes.TrimPrefix(data, []byte("[")), []byte("]"))
	for i := range n {
		var field []byte
		field, rest, _ = bytes.Cut(rest, []byte(","))
		if n[i], err = strconv.ParseInt(string(field), 10, 64); err != nil {
			var other [7]int64
			err = json.Unmarshal(data, &other)
			return other, err
		}
	}
	return n, nil
}

// histogram counts a tenant's records by consumer and expiry.
type histogram map[string][]bin

func (h histogram) add(consumer string, b bin) { h[consumer] = append(h[consumer], b) }

func (h histogram) clone() histogram {
	c := make(histogram, len(h))
	for name, bins := range h {
		c[name] = slices.Clone(bins)
	}
	return c
}

// byConsumer returns each consumer's unexpired records.
func (h histogram) byConsumer(now claim.Time) map[string]Counts {
	totals := make(map[string]Counts, len(h))
	for name, bins := range h {
		totals[name] = sum(bins, now)
	}
	return totals
}

func (h histogram) total(now claim.Time) (c Counts) {
	for _, bins := range h {
		c = c.plus(sum(bins, now))
	}
	return c
}

func sum(bins []bin, now claim.Time) (c Counts) {
	for i := range bins {
		c = c.plus(bins[i].at(now))
	}
	return c
}

// compact shrinks the histogram. It drops expired bins, keeps the given number of largest
// consumers, and counts the rest together under one name. It then merges each consumer's bins to
// fit an equal share of a total budget. The budget is binsMax when the consumers argument is
// ConsumersMax, and scales in proportion to that argument.
func (h histogram) compact(now claim.Time, consumers int) {
	if names := largest(h.byConsumer(now)); len(names) > consumers {
		for _, name := range names[consumers:] {
			h[others] = append(h[others], h[name]...)
			delete(h, name)
		}
	}
	limit := binsMax * consumers / ConsumersMax / max(len(h), 1)
	for name, bins := range h {
		bins = slices.DeleteFunc(bins, func(b bin) bool { return now >= b.until })
		if h[name] = coarsen(bins, min(max(limit, consumerBinsMin), consumerBinsMax)); len(bins) == 0 {
			delete(h, name)
		}
	}
}

// coarsen reduces the number of bins to the limit. It divides time into the narrowest cells that
// leave few enough bins, and merges the bins that start in the same cell. Cells are aligned to
// powers of two, so repeated merging never widens a bin beyond its cell.
func coarsen(bins []bin, limit int) []bin {
	slices.SortFunc(bins, func(a, b bin) int { return cmp.Compare(a.from, b.from) })
	var joinedAt [65]int // by shift: the pairs of neighbours that first share a cell of that width
	for i := 1; i < len(bins); i++ {
		joinedAt[bits.Len64(uint64(bins[i-1].from^bins[i].from))]++ //nolint:gosec // only the bits matter
	}
	shift := 0
	for left := len(bins) - joinedAt[0]; left > limit; left -= joinedAt[shift] {
		shift++
	}
	merged := bins[:0]
	for i := range bins {
		if last := len(merged) - 1; last >= 0 && merged[last].from>>shift == bins[i].from>>shift {
			merged[last].add(&bins[i])
		} else {
			merged = append(merged, bins[i])
		}
	}
	if cap(merged) > 4*consumerBinsMax { // an audit would keep a whole step's memory for each consumer
		return slices.Clone(merged)
	}
	return merged
}
