package sqlstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

const (
	// listLook is how many records of each shard a filtered page looks at.
	listLook = 200
	// listLeasesMax bounds the leases that one page sorts. A list that meets more
	// walks the primary key, where they are then less rare.
	listLeasesMax = 50_000
	// walking, as the expiry of a list's cursor, remembers that choice.
	walking = 1
)

// highest follows every text of the contract's lengths in byte order.
var highest = strings.Repeat(string(utf8.MaxRune), claim.EventIDBytesMax/4)

var everyState = []int16{
	int16(claim.InProgress), int16(claim.Released), int16(claim.InDoubt), int16(claim.Completed), int16(claim.Forgotten),
}

// listing is one page while it is read.
type listing struct {
	storage.List
	after    claim.Key // the cursor: what is listed is behind it,
	from, to claim.Key // from here, which may be the cursor, up to there and with it
	states   []int16
	indexed  bool // the indexes of unfinished claims have every record asked for
	look     int  // records of each shard
	records  []claim.Record
	horizon  *claim.Key // nil: everything up to to was looked at
	now      claim.Time
}

// List implements storage.Store.
func (s *Store) List(ctx context.Context, l storage.List) (storage.Page, error) {
	p, err := newListing(l)
	if err != nil {
		return storage.Page{}, err
	}
	if err := s.enter(ctx); err != nil {
		return storage.Page{}, err
	}
	defer s.leave()
	// The state that decisions see depends on the time, so that is read first.
	p.now, err = s.readClock(ctx)
	if err == nil && p.indexed {
		err = s.listUnfinished(ctx, p)
	}
	if err == nil && !p.indexed {
		err = s.exec(ctx, s.sweeps, peeks, func(*txn) []query { return p.queries() })
	}
	if err != nil {
		return storage.Page{}, err
	}
	return p.page(), nil
}

// listUnfinished reads a page from the partial indexes. It clears p.indexed if
// there are too many leases to sort.
func (s *Store) listUnfinished(ctx context.Context, p *listing) error {
	look := p.Limit + 2 // the cursor's own record, and one that shows a further page
	if p.Prefix != valid(p.Prefix) {
		look = shards * listLook
	}
	var leases int64
	read := query{
		sql: sqlListUnfinished,
		args: []any{
			p.states, int64(p.Tenant), floor(p.now), p.from.Consumer, p.from.EventID, p.to.Consumer, p.to.EventID,
			int64(look), s.listLeasesMax,
		},
		row: func(r row) error {
			if leases = r.int8(); r.values[r.next] == nil {
				return nil
			}
			return p.record(r)
		},
	}
	err := s.exec(ctx, s.sweeps, peeks, func(*txn) []query {
		p.records = p.records[:0]
		return []query{read}
	})
	if p.indexed = leases < s.listLeasesMax; len(p.records) == look {
		last := slices.MaxFunc(p.records, byKey).Key
		p.horizon = &last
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
	after, err := decodePosition(listCursor, l.Cursor)
	if err != nil {
		return nil, err
	}
	if len(l.Cursor) > 0 && after.key.Tenant != l.Tenant {
		return nil, storage.ErrCursor
	}
	p := &listing{List: l, after: after.key, to: claim.Key{Consumer: highest}, states: everyState}
	if l.Consumer != "" {
		p.within(l.Consumer, l.Prefix)
	}
	if less(&p.from, &p.after) {
		p.from = p.after
	}
	// Shards are even: a page needs about as much of each. More is looked at, so
	// that one which is not has its share.
	p.look = l.Limit/shards*2 + shards
	if len(l.States) > 0 || l.Prefix != valid(l.Prefix) {
		p.look = listLook
	}
	if len(l.States) > 0 {
		p.states = nil
		p.indexed = !slices.Contains(l.States, claim.Completed) && after.expiry != walking
		for _, state := range l.States {
			p.states = append(p.states, int16(state))
		}
	}
	return p, nil
}

// within narrows the page to a consumer, and to the event IDs that begin with
// the whole characters of prefix. What it cuts within a character is looked at
// later.
func (p *listing) within(consumer, prefix string) {
	p.from = claim.Key{Consumer: consumer, EventID: valid(prefix)}
	p.to = claim.Key{Consumer: consumer, EventID: p.from.EventID + highest}
}

// valid returns the whole characters that s begins with.
func valid(s string) string {
	for len(s) > 0 && !utf8.ValidString(s) {
		s = s[:len(s)-1]
	}
	return s
}

// queries read a range of each shard, and how far into it that was.
func (p *listing) queries() []query {
	p.records, p.horizon = p.records[:0], nil
	var queries []query
	for shard := range int16(shards) {
		where := []any{shard, int64(p.Tenant), p.from.Consumer, p.from.EventID, p.to.Consumer, p.to.EventID}
		queries = append(queries,
			query{sql: sqlList, args: append(where[:len(where):len(where)], int64(p.look), floor(p.now), p.states), row: p.record},
			query{sql: sqlListHorizon, args: append(where[:len(where):len(where)], int64(p.look-1)), row: p.looked})
	}
	return queries
}

// looked narrows the horizon to the nearest of all shards.
func (p *listing) looked(r row) error {
	k := claim.Key{Tenant: p.Tenant, Consumer: r.text(), EventID: r.text()}
	if p.horizon == nil || less(&k, p.horizon) {
		p.horizon = &k
	}
	return r.end()
}

func (p *listing) record(r row) error {
	var rec claim.Record
	key := claim.Key{Tenant: p.Tenant, Consumer: r.text(), EventID: r.text()}
	r.record(&rec, false)
	rec.Key = key
	p.records = append(p.records, rec)
	return r.end()
}

// page merges the shards. It is what is known for sure: behind the cursor, up to
// the horizon, and no more than asked for.
func (p *listing) page() storage.Page {
	slices.SortFunc(p.records, byKey)
	page := storage.Page{Now: p.now}
	for i := range p.records {
		rec := &p.records[i]
		if p.horizon != nil && less(p.horizon, &rec.Key) {
			break
		}
		if len(p.Cursor) > 0 && !less(&p.after, &rec.Key) || !strings.HasPrefix(rec.Key.EventID, p.Prefix) {
			continue
		}
		if len(page.Records) == p.Limit {
			page.Cursor = p.cursor(page.Records[p.Limit-1].Key)
			return page
		}
		page.Records = append(page.Records, *rec)
	}
	if p.horizon != nil {
		page.Cursor = p.cursor(*p.horizon)
	}
	return page
}

func (p *listing) cursor(after claim.Key) []byte {
	at := position{key: after}
	if !p.indexed {
		at.expiry = walking
	}
	return at.encode(listCursor)
}

func byKey(a, b claim.Record) int {
	return cmp.Or(cmp.Compare(a.Key.Consumer, b.Key.Consumer), cmp.Compare(a.Key.EventID, b.Key.EventID))
}

func less(a, b *claim.Key) bool {
	return a.Consumer < b.Consumer || a.Consumer == b.Consumer && a.EventID < b.EventID
}
