package traffic

import (
	"context"
	"strings"

	"github.com/warifu/warifu/server/internal/metrics"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

// The stored format of a traffic row counts quota refusals as failures, and observed claims under their
// plain decisions. Further rows hold these subtotals.

// subtotal describes one kind of further row.
type subtotal struct {
	prefix string
	parts  map[claim.Decision]claim.Decision // from the decision in the traffic row to its part in this one
}

var (
	refusals = subtotal{"t/quota/", map[claim.Decision]claim.Decision{claim.Undecided: metrics.QuotaExceeded}}
	observed = subtotal{"t/observed/", metrics.ObservedAs}

	subtotals = []subtotal{refusals, observed}
)

// key returns the key of the further row for a traffic row's key or key prefix.
func (s subtotal) key(key string) string { return s.prefix + strings.TrimPrefix(key, "t/") }

// subtotalKeys returns the keys of all further rows. subtotalsOf finds those of one traffic row.
func subtotalKeys(keys ...string) (all []string) {
	for _, key := range keys {
		for _, s := range subtotals {
			all = append(all, s.key(key))
		}
	}
	return all
}

// subtotalsOf returns the part of the values of subtotalKeys that belongs to traffic row i.
func subtotalsOf(values [][]byte, i int) [][]byte {
	return values[i*len(subtotals) : (i+1)*len(subtotals)]
}

// readSubtotals returns the values of subtotalKeys for the traffic rows.
func (r *Recorder) readSubtotals(ctx context.Context, id claim.TenantID, rows []activity.Row) ([][]byte, error) {
	if len(rows) == 0 {
		return nil, nil
	}
	keys := make([]string, len(rows))
	for i := range rows {
		keys[i] = rows[i].Key
	}
	return r.cfg.Store.Get(ctx, id, subtotalKeys(keys...))
}

// split moves r's parts into their wholes, and returns the parts.
func (s subtotal) split(r Rollup) Rollup {
	parts := Rollup{}
	for whole, part := range s.parts {
		for name, c := range r {
			if n := c[part]; n > 0 {
				var only Counts
				only[part], c[whole], c[part] = n, c[whole]+n, 0
				parts.Add(name, &only)
			}
		}
	}
	return parts
}

// join reverses split on the entries of a row. It never changes an entry's total.
func (s subtotal) join(entries []entry, parts Rollup) {
	total := parts.Total()
	for whole, part := range s.parts {
		left := total[part]
		move := func(c *Counts, n int64) {
			n = min(n, c[whole])
			c[whole] -= n
			c[part] += n
			left -= n
		}
		overflow := &Counts{}
		for i := range entries {
			if e := &entries[i]; e.name == Overflow {
				overflow = &e.counts
			} else if c := parts[e.name]; c != nil {
				move(&e.counts, c[part])
			}
		}
		move(overflow, left) // includes the names that only the traffic row has merged into Overflow
	}
}
