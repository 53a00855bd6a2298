package sqlstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/warifu/warifu/internal/claimrow"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Records are spread over hash shards, and the primary key starts with the shard. To list them in
// key order, a page reads some records from every shard and merges them. With a filter, it first
// finds a key that limits how many records each shard examines. A list that excludes
// completed records normally uses the partial indexes of unfinished claims instead.

const (
	// filteredScanLimit is how many records a filtered page examines by default. It also bounds the
	// records read from the partial indexes, which are filtered here and not in the database.
	filteredScanLimit = 200 * shards
	// listLeasesMax bounds the in-progress records that one page reads from an index and sorts. If
	// there are more, matches are frequent enough to scan the primary key instead.
	listLeasesMax = 50_000
	// primaryKeyScan, in a cursor, tells later pages to scan the primary key and not try the
	// partial indexes again. It is stored in the cursor's expiry field, which lists do not
	// otherwise use. A larger value means the same, and is the store time at which a search began.
	primaryKeyScan = 1
)

var everyState = []int16{
	int16(claim.InProgress), int16(claim.Released), int16(claim.InDoubt), int16(claim.Completed), int16(claim.Forgotten),
}

// everyOutcome includes 0, which stands for a record without a completion.
var everyOutcome = []int16{0, int16(claim.Succeeded), int16(claim.Rejected)}

// listing is the state of one List call.
type listing struct {
	storage.List
	after    claim.Key // the cursor's key, which is excluded from the page
	from, to claim.Key // the inclusive key range to scan
	states   []int16
	indexed  bool // the partial indexes of unfinished claims cover the requested states
	scanned  int  // about how many records precede the horizon, if that is known
	records  []claim.Record
	horizon  *claim.Key // every shard was scanned up to this key; nil if all were scanned to the end
	now      claim.Time
	began    claim.Time // when the search read its first page from the primary key; 0 without a filter
}

// List implements storage.Store.
func (s *Store) List(ctx context.Context, l storage.List) (storage.Page, error) {
	list, err := newListing(l)
	if err != nil {
		return storage.Page{}, err
	}
	if err := s.enter(ctx); err != nil {
		return storage.Page{}, err
	}
	defer s.leave()
	// A record's state depends on whether its lease has expired, so read the clock first.
	list.now, err = s.readClock(ctx)
	if err == nil && list.indexed {
		err = s.listUnfinished(ctx, list)
	}
	if err == nil && !list.indexed {
		err = s.listShards(ctx, list)
	}
	if err != nil {
		return storage.Page{}, err
	}
	page := list.page()
	if page.Cursor == nil {
		s.tableScans.finish(list)
	}
	return page, nil
}

// listUnfinished reads a page from the partial indexes. It clears list.indexed if there are too many
// in-progress records to sort.
func (s *Store) listUnfinished(ctx context.Context, list *listing) error {
	scanLimit := list.Limit + 2 // add the cursor's own record, and one to detect a further page
	scanLimit = max(scanLimit, min(list.ScanLimit, filteredScanLimit))
	var leases int64
	read := query{
		sql: sqlListUnfinished,
		args: []any{
			list.states, int64(list.Tenant), timestamp(list.now), list.column(&list.from), list.column(&list.to),
			int64(scanLimit), s.listLeasesMax,
		},
		row: func(r row) error {
			if leases = r.int8(); r.values[r.next] == nil {
				return nil
			}
			return list.readRecord(r)
		},
	}
	if s.dialect == Cockroach {
		var regrant, hold leaseGap
		if slices.Contains(list.States, claim.InProgress) {
			regrant = s.currentGap(ctx, regrantLeases(list.Tenant), list.now)
		}
		if slices.Contains(list.States, claim.InDoubt) {
			hold = s.currentGap(ctx, monitoredLeases, list.now)
		}
		read.args = slices.Concat(read.args, regrant.args(), hold.args())
	}
	err := s.execScan(ctx, s.sweeps, func() []query {
		list.records = list.records[:0]
		return []query{read}
	})
	if list.indexed = leases < s.listLeasesMax; len(list.records) == scanLimit {
		last := slices.MaxFunc(list.records, byKey).Key
		list.horizon = &last
	}
	return err
}

func newListing(l storage.List) (*listing, error) {
	if l.Limit < 1 || l.Limit > storage.ListLimitMax {
		return nil, fmt.Errorf("list: limit %d must be between 1 and %d", l.Limit, storage.ListLimitMax)
	}
	if l.Prefix != "" && l.Consumer == "" {
		return nil, errors.New("list: a prefix requires a consumer")
	}
	after, err := decodeCursor(listCursor, l.Cursor)
	if err != nil {
		return nil, err
	}
	if len(l.Cursor) > 0 && after.key.Tenant != l.Tenant {
		return nil, storage.ErrCursor
	}
	list := &listing{List: l, after: after.key, to: claim.Key{Consumer: maxText}, states: everyState}
	if after.expiry > primaryKeyScan {
		list.began = after.expiry
	}
	if l.Consumer != "" {
		list.from, list.to = claim.Key{Consumer: l.Consumer, EventID: l.Prefix}, claim.Key{Consumer: l.Consumer, EventID: l.Prefix + maxText}
	}
	if less(&list.from, &list.after) {
		list.from = list.after
	}
	if len(l.States) > 0 {
		list.states = nil
		list.indexed = !slices.Contains(l.States, claim.Completed) && after.expiry < primaryKeyScan
		for _, state := range l.States {
			list.states = append(list.states, int16(state))
		}
	}
	return list, nil
}

// column returns the key column for a bound of the range.
func (l *listing) column(k *claim.Key) []byte {
	return claimrow.Key(claim.Key{Tenant: l.Tenant, Consumer: k.Consumer, EventID: k.EventID})
}

// listShards reads a page from the primary key.
func (s *Store) listShards(ctx context.Context, list *listing) error {
	list.horizon = nil // listUnfinished may have set it
	if len(list.States) > 0 || !list.Filter.IsZero() {
		if list.began = cmp.Or(list.began, list.now); s.tableScans.fill(ctx, list) {
			return nil
		}
		if err := s.execScan(ctx, s.sweeps, func() []query { return list.horizonQueries() }); err != nil {
			return err
		}
	}
	horizon, scanned := list.horizon, list.scanned
	err := s.execScan(ctx, s.sweeps, func() []query {
		list.records, list.horizon, list.scanned = list.records[:0], horizon, scanned
		return list.recordQueries()
	})
	if err == nil {
		s.startTableScan(ctx, list)
	}
	return err
}

// horizonQueries lower the horizon until no shard has more than its share of the scan limit before
// it. They read only the index.
func (l *listing) horizonQueries() []query {
	l.horizon, l.scanned = nil, 0
	share := max(l.ScanLimitOr(filteredScanLimit)/shards, 1)
	read := func(r row) error {
		if k := r.key(); less(&k, &l.to) {
			l.lowerHorizon(k)
			// The fullest of 16 shards is about 1.8 standard deviations above their mean.
			l.scanned = shards * max(share-int(1.8*math.Sqrt(float64(share))), 0)
		}
		return r.end()
	}
	queries := make([]query, shards)
	for shard := range int16(shards) {
		args := []any{shard, l.column(&l.from), l.column(&l.to), int64(share)}
		queries[shard] = query{sql: sqlListHorizon, args: args, row: read}
	}
	return queries
}

func (l *listing) lowerHorizon(k claim.Key) {
	if l.horizon == nil || less(&k, l.horizon) {
		l.horizon = &k
	}
}

// recordQueries read each shard's first matches up to the horizon. A shard that may have more of
// them lowers the horizon.
func (l *listing) recordQueries() []query {
	// Keys spread evenly over the shards. From each, read twice its average share of the page plus
	// a margin, to allow for variance.
	limit := l.Limit/shards*2 + shards
	where := l.rangeAndFilterArgs(cmp.Or(l.horizon, &l.to), limit)
	queries := make([]query, shards)
	for shard := range int16(shards) {
		rows := 0
		queries[shard] = query{sql: sqlList, args: append([]any{shard}, where...), row: func(r row) error {
			err := l.readRecord(r)
			if rows++; rows == limit {
				l.lowerHorizon(l.records[len(l.records)-1].Key)
				l.scanned = 0
			}
			return err
		}}
	}
	return queries
}

// rangeAndFilterArgs returns parameters $2 to $11 of list.sql. They may let through more than the
// filter does, because the page method applies it again.
func (l *listing) rangeAndFilterArgs(to *claim.Key, limit int) []any {
	f, now := &l.Filter, l.now
	claimedBy := claim.FromTime(time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC))
	if f.AgeMin != 0 {
		claimedBy = now.Add(-f.AgeMin)
	}
	var expiresAfter claim.Time
	if f.Unexpired {
		expiresAfter = now
	}
	outcomes := everyOutcome
	if len(f.Outcomes) > 0 {
		outcomes = nil
		for _, o := range f.Outcomes {
			outcomes = append(outcomes, int16(o))
		}
	}
	return []any{
		l.column(&l.from), l.column(to), int64(limit), timestamp(now), l.states,
		int64(f.AttemptsMin), timestamp(claimedBy), int64(claimedBy), timestamp(expiresAfter), outcomes,
	}
}

func (l *listing) readRecord(r row) error {
	rec := claim.Record{Key: r.key()}
	if r.record(&rec); rec.Completion != nil {
		rec.Completion.Body = nil // it was read only for its checksum
	}
	rec.StepResults = nil
	l.records = append(l.records, rec)
	return r.end()
}

// page merges the shards' records that follow the cursor. It stops at the page limit, or at
// l.horizon, beyond which a shard may have unread records.
func (l *listing) page() storage.Page {
	slices.SortFunc(l.records, byKey)
	page := storage.Page{Now: l.now}
	for i := range l.records {
		rec := &l.records[i]
		if l.horizon != nil && less(l.horizon, &rec.Key) {
			break
		}
		if len(l.Cursor) > 0 && !less(&l.after, &rec.Key) {
			continue
		}
		if len(page.Records) == l.Limit {
			page.Cursor = l.cursor(page.Records[l.Limit-1].Key)
			return page
		}
		if page.Scanned++; l.Filter.Matches(rec, l.now) {
			page.Records = append(page.Records, *rec)
		}
	}
	page.Scanned = max(page.Scanned, l.scanned)
	if l.horizon != nil {
		page.Cursor = l.cursor(*l.horizon)
	}
	return page
}

func (l *listing) cursor(after claim.Key) []byte {
	at := cursorPos{key: after}
	if !l.indexed {
		at.expiry = max(primaryKeyScan, l.began)
	}
	return at.encode(listCursor)
}

func byKey(a, b claim.Record) int {
	return cmp.Or(cmp.Compare(a.Key.Consumer, b.Key.Consumer), cmp.Compare(a.Key.EventID, b.Key.EventID))
}

func less(a, b *claim.Key) bool {
	return a.Consumer < b.Consumer || a.Consumer == b.Consumer && a.EventID < b.EventID
}
