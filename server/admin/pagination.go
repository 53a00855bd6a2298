package admin

import (
	"encoding/binary"
	"slices"
	"strconv"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/pagetoken"
)

type page struct {
	limit   int
	cursor  []byte
	binding [][]byte
}

// parsePage validates a page size and token. A token is valid only for the list, tenant and filter
// that it was issued for.
func (a *Admin) parsePage(actor *caller, list string, size uint32, token string, filter ...string) (page, error) {
	p := page{binding: [][]byte{[]byte(list), binary.BigEndian.AppendUint64(nil, uint64(actor.scope().Mark()))}} //nolint:gosec // only the bit pattern matters
	for _, f := range filter {
		p.binding = append(p.binding, []byte(f))
	}
	var ok bool
	if p.limit, ok = pagetoken.Size(size); !ok {
		return p, fault.Invalid("page_size", pagetoken.LimitSize)
	}
	if token == "" {
		return p, nil
	}
	if p.cursor, ok = a.cfg.Tokens.Open(token, p.binding...); !ok {
		return p, errPageToken
	}
	return p, nil
}

var errPageToken = fault.New(warifuv1.Reason_REASON_INVALID_PAGE_TOKEN,
	"page_token: invalid or issued for a different list; start again without a token")

// nextPageToken returns "" after the last page.
func (a *Admin) nextPageToken(p *page, cursor []byte) string {
	if cursor == nil {
		return ""
	}
	return a.cfg.Tokens.Seal(cursor, p.binding...)
}

// firstPage returns up to limit rows. If more remain, cursor is the last returned key.
func firstPage[R any](rows []R, limit int, key func(R) string) (head []R, cursor []byte) {
	if len(rows) <= limit {
		return rows, nil
	}
	return rows[:limit], []byte(key(rows[limit-1]))
}

// parseStateFilter converts the states in a list request from API values to registry values. It
// also returns them as a canonical string, to pass to parsePage as the filter.
func parseStateFilter[R ~uint8, W ~int32](known map[R]W, requested []W) (states []R, filter string, err error) {
	for i, s := range requested {
		r, ok := reverseLookup(known, s)
		if !ok {
			return nil, "", fault.Invalid("states["+strconv.Itoa(i)+"]", "a known state")
		}
		if !slices.Contains(states, r) {
			states = append(states, r)
		}
	}
	slices.Sort(states)
	for _, r := range states {
		filter += string(rune('0' + r))
	}
	return states, filter, nil
}
