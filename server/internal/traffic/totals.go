package traffic

import (
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
)

// One row of each tenant holds its claim counts since they were first stored. It is the source of
// Prometheus counters, so a count never moves to another name: that would look like a reset of one
// counter and a burst on the other.

const (
	totalsKey = "t/total"
	// TotalsNamesMax limits the consumers that are counted separately, so that the row fits in
	// activity.ValueBytesMax.
	TotalsNamesMax = 250
	// totalsUndeclaredMax keeps arbitrary names from taking the places of declared consumers.
	totalsUndeclaredMax = 100
	// totalsIdle is how long a consumer keeps its place without a claim.
	totalsIdle = minute(7 * 24 * time.Hour / time.Minute)
)

// totals is the decoded row.
type totals struct {
	counts Rollup
	active map[string]minute // when each name last had a claim
}

// Totals returns the claims of a tenant on all servers, by consumer. It makes one store call.
func (r *Recorder) Totals(ctx context.Context, id claim.TenantID) (Rollup, error) {
	values, err := r.cfg.Store.Get(ctx, id, []string{totalsKey})
	if err != nil {
		return nil, err
	}
	t, err := decodeTotals(values[0])
	r.logUnreadable(ctx, id, totalsKey, err)
	return t.counts, nil
}

// addToTotals returns the row's next value.
func (r *Recorder) addToTotals(ctx context.Context, id claim.TenantID, value []byte, minutes map[minute]Rollup) []byte {
	t, err := decodeTotals(value)
	r.logUnreadable(ctx, id, totalsKey, err)
	for _, m := range slices.Sorted(maps.Keys(minutes)) {
		t.add(minutes[m], m, func(name string) bool { return r.declared(id, name) })
	}
	return t.encode()
}

// add counts the claims of one minute. A consumer that finds no place counts as Overflow.
func (t *totals) add(claims Rollup, at minute, declared func(string) bool) {
	var unplaced []string
	count := func(name string, c *Counts) {
		t.counts.Add(name, c)
		t.active[name] = max(t.active[name], at)
	}
	for _, name := range claims.Busiest() {
		if name == Overflow || t.counts[name] != nil {
			count(name, claims[name])
		} else {
			unplaced = append(unplaced, name)
		}
	}
	if len(unplaced) == 0 {
		return
	}
	free, freeUndeclared := t.room(declared)
	if min(free, freeUndeclared) < len(unplaced) {
		t.dropIdle(at)
		free, freeUndeclared = t.room(declared)
	}
	for _, name := range unplaced {
		isDeclared := declared(name)
		if free <= 0 || !isDeclared && freeUndeclared <= 0 {
			count(Overflow, claims[name])
			continue
		}
		count(name, claims[name])
		if free--; !isDeclared {
			freeUndeclared--
		}
	}
}

func (t *totals) room(declared func(string) bool) (all, undeclared int) {
	all, undeclared = TotalsNamesMax, totalsUndeclaredMax
	for name := range t.counts {
		if name == Overflow {
			continue
		}
		if all--; !declared(name) {
			undeclared--
		}
	}
	return all, undeclared
}

func (t *totals) dropIdle(now minute) {
	for name, at := range t.active {
		if name != Overflow && now-at > totalsIdle {
			delete(t.active, name)
			delete(t.counts, name)
		}
	}
}

// encode writes the counts as a Rollup, and then each name's minute in the same order.
func (t *totals) encode() []byte {
	b := codec.AppendBytes([]byte{formatVersion}, t.counts.encode())
	for _, name := range slices.Sorted(maps.Keys(t.counts)) {
		b = binary.AppendUvarint(b, uint64(max(t.active[name], 0)))
	}
	return b
}

// decodeTotals returns empty totals if the value is missing or unreadable.
func decodeTotals(value []byte) (totals, error) {
	empty := totals{Rollup{}, map[string]minute{}}
	in, err := fieldsOf(value)
	if err != nil || value == nil {
		return empty, err
	}
	entries, err := decodeRollup(nil, in.Bytes())
	t := totals{rollupOf(entries), make(map[string]minute, len(entries))}
	for i := range entries {
		t.active[entries[i].name] = minute(in.Uint63())
	}
	if err != nil || !in.Done() {
		return empty, errUnreadable
	}
	return t, nil
}
