package deliveries

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

// This file queries the delivery log. The log has one row for each event and consumer. A row has an
// entry per decision, with the number of claims that got the decision. An index orders the rows by
// time. Entries expire with the event's claim record, so queries also read that record.

const (
	// recordsPerRead is small, because claim records include their results, which can be large.
	recordsPerRead   = 60
	findConsumersMax = 1000
	// Log.Problems reads up to scanMax index rows and up to loadMax events.
	scanMax = problemEventsMax
	loadMax = 1000
)

// Found holds the logged entries of one event ID.
type Found struct {
	Entries []Entry // ordered by consumer
	// DroppedUntil is the time of the tenant's latest entry that was dropped because of a size
	// limit, or 0. Counts up to that time may be incomplete.
	DroppedUntil claim.Time
}

// Find returns the entries of an event ID for the consumer names in the range [first, last]. An
// empty upper bound means no limit.
func (l *Log) Find(ctx context.Context, tenant claim.TenantID, eventID, first, last string) (Found, error) {
	start := eventKey{eventID: eventID}.row()
	r := activity.Range{Tenant: tenant, From: start + first, To: start + last + "\x00", Limit: findConsumersMax + 1}
	if last == "" {
		r.To = start + "\xff" // consumer names are ASCII
	}
	rows, err := l.cfg.Activity.Range(ctx, r)
	if err != nil {
		return Found{}, err
	}
	h, _, err := l.readHead(ctx, tenant) // read last, so that DroppedUntil covers entries dropped while the rows were read
	if err != nil {
		return Found{}, err
	}
	now := l.now()
	found := Found{DroppedUntil: h.droppedUntil}
	events := make(map[eventKey]*event, len(rows))
	for i, row := range rows {
		consumer := strings.TrimPrefix(row.Key, start)
		if e, ok := decodeEvent(consumer, row.Value); ok && i < findConsumersMax {
			events[eventKey{eventID, consumer}] = &e
		} else {
			found.DroppedUntil = now
		}
	}
	if _, err := l.prune(ctx, tenant, events, nil, now); err != nil {
		return Found{}, err
	}
	for _, e := range events {
		found.Entries = append(found.Entries, e.entries...)
	}
	slices.SortFunc(found.Entries, func(a, b Entry) int {
		return cmp.Or(cmp.Compare(a.Consumer, b.Consumer), cmp.Compare(a.First, b.First), cmp.Compare(a.Decision, b.Decision))
	})
	return found, nil
}

// Problem is an entry that may need attention. Its decision is Mismatch, TooOld, Doubtful
// (IN_DOUBT) or Granted, which here means a takeover.
type Problem struct {
	EventID string
	Entry
}

// Problems returns a tenant's problems, newest first. The callback selects the consumers to
// include. The limit on results must be from 1 to activity.RowsMax.
func (l *Log) Problems(ctx context.Context, tenant claim.TenantID, limit int, include func(consumer string) bool) ([]Problem, error) {
	prefix := classPrefix[problem]
	r := activity.Range{Tenant: tenant, From: prefix, To: indexEnd(prefix), Limit: limit, Reverse: true}
	var problems []Problem
	seen := map[eventKey]bool{} // a concurrent write can move an event within the index
	for scanned := 0; scanned < scanMax && len(seen) < loadMax; {
		rows, err := l.cfg.Activity.Range(ctx, r)
		if err != nil {
			return nil, err
		}
		var keys []eventKey
		var reached claim.Time // time of the last index row read; the unread rows are no newer
		read := 0
		for ; read < len(rows) && len(keys) < limit; read++ {
			var k eventKey
			if reached, k = parseIndexKey(rows[read].Key); include(k.consumer) && !seen[k] {
				keys, seen[k] = append(keys, k), true
			}
			r.To = rows[read].Key
		}
		more, err := l.readProblems(ctx, tenant, keys)
		if err != nil {
			return nil, err
		}
		problems = newest(append(problems, more...), limit)
		if (len(problems) == limit && problems[limit-1].Last >= reached) || (read == len(rows) && len(rows) < r.Limit) {
			break
		}
		scanned += read
		if len(keys) < limit { // some rows were filtered out, so read larger pages
			r.Limit = min(4*r.Limit, activity.RowsMax)
		}
	}
	return problems, nil
}

func newest(problems []Problem, limit int) []Problem {
	slices.SortFunc(problems, func(a, b Problem) int {
		// Break ties in the order in which the index is read, which is descending.
		return cmp.Or(cmp.Compare(b.Last, a.Last), cmp.Compare(b.EventID, a.EventID),
			cmp.Compare(b.Consumer, a.Consumer), cmp.Compare(a.Decision, b.Decision))
	})
	return problems[:min(len(problems), limit)]
}

func (l *Log) readProblems(ctx context.Context, tenant claim.TenantID, keys []eventKey) ([]Problem, error) {
	values, err := l.readValues(ctx, tenant, keys)
	if err != nil {
		return nil, err
	}
	events := make(map[eventKey]*event, len(keys))
	for i, k := range keys {
		e, _ := decodeEvent(k.consumer, values[i])
		events[k] = &e
	}
	if _, err := l.prune(ctx, tenant, events, nil, l.now()); err != nil {
		return nil, err
	}
	var problems []Problem
	for k, e := range events {
		for _, x := range e.entries {
			if classOf(x.Decision) == problem {
				problems = append(problems, Problem{k.eventID, x})
			}
		}
	}
	return problems, nil
}

func (l *Log) readHead(ctx context.Context, tenant claim.TenantID) (head, []byte, error) {
	values, err := l.cfg.Activity.Get(ctx, tenant, []string{headKey})
	if err != nil {
		return head{}, nil, err
	}
	h, err := decodeHead(values[0])
	return h, values[0], err
}

func (l *Log) readValues(ctx context.Context, tenant claim.TenantID, keys []eventKey) ([][]byte, error) {
	if len(keys) == 0 {
		return nil, nil
	}
	rows := make([]string, len(keys))
	for i, k := range keys {
		rows[i] = k.row()
	}
	return l.cfg.Activity.Get(ctx, tenant, rows)
}

// prune reads the claim records that the events' entries refer to, and removes the expired entries.
// It returns those records, plus the records of the extra events.
func (l *Log) prune(
	ctx context.Context, tenant claim.TenantID, events map[eventKey]*event, extra []eventKey, now claim.Time,
) (map[eventKey]*storage.Found, error) {
	var keys []claim.Key
	for k, e := range events {
		if e.recordExpires != 0 || slices.Contains(extra, k) {
			keys = append(keys, claim.Key{Tenant: tenant, Consumer: k.consumer, EventID: k.eventID})
		}
	}
	records := make(map[eventKey]*storage.Found, len(keys))
	for chunk := range slices.Chunk(keys, recordsPerRead) {
		found, err := l.cfg.Records.Get(ctx, chunk)
		if err != nil {
			return nil, err
		}
		for i, key := range chunk {
			// One unreadable record must not block the tenant's log, so its entries stay.
			if f := found[i]; f.Err == nil {
				f.Record.Completion = nil
				records[eventKey{key.EventID, key.Consumer}] = &f
			}
		}
	}
	for k, e := range events {
		e.prune(records[k], now)
	}
	return records, nil
}
