package claimadmin

import (
	"context"
	"slices"
	"time"

	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Most filters have no index, so a call scans until its page is full or its time is up. It starts
// with a small step, which is enough if matches are frequent. The steps then grow as far as the
// store's speed allows.
const (
	searchTime     = 500 * time.Millisecond
	searchStepsMax = 100
	stepTime       = 100 * time.Millisecond
	stepGrowthMax  = 4
	stepRecordsMin = 2048
)

// matches is what one call's search found.
type matches struct {
	pages         []storage.Page
	scanned       uint32
	nextPageToken string
}

// all yields each record, with the store time at which it was read.
func (m *matches) all(yield func(*claim.Record, claim.Time) bool) {
	for _, page := range m.pages {
		for i := range page.Records {
			if !yield(&page.Records[i], page.Now) {
				return
			}
		}
	}
}

// search returns up to l.Limit matching records, and advances l past them.
//
//nolint:forbidigo // context deadlines use the real clock
func (s *Service) search(ctx context.Context, actor *wire.Actor, l *listing) (*matches, error) {
	budget := searchTime
	if deadline, ok := ctx.Deadline(); ok {
		budget = min(budget, time.Until(deadline)/2)
	}
	timeLeft, cancel := context.WithTimeout(ctx, budget)
	defer cancel()
	found := &matches{}
	for range searchStepsMax {
		large := l.ScanLimit > stepRecordsMin
		if large {
			actor.Call.ReleaseSlot() // largeStep limits the rest, and other operators' calls need the slot
			if !s.acquireLargeStep(timeLeft) {
				break
			}
		}
		began := time.Now()
		page, err := s.step(ctx, l, large)
		if err != nil {
			return nil, err
		}
		found.pages = append(found.pages, page)
		found.scanned += uint32(page.Scanned) //nolint:gosec // steps and their sizes are bounded
		l.Cursor, l.Limit, l.ScanLimit = page.Cursor, l.Limit-len(page.Records), nextScanLimit(page.Scanned, time.Since(began))
		if l.Cursor == nil || l.Limit == 0 || timeLeft.Err() != nil {
			break
		}
	}
	if l.Cursor != nil {
		found.nextPageToken = s.cfg.Tokens.Seal(l.Cursor, l.tokenScope()...)
	}
	return found, nil
}

func (s *Service) acquireLargeStep(ctx context.Context) bool {
	select {
	case s.largeStep <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// step reads one page, and releases largeStep if it is held.
func (s *Service) step(ctx context.Context, l *listing, large bool) (storage.Page, error) {
	if large {
		defer func() { <-s.largeStep }()
	}
	page, err := s.readPage(ctx, l)
	page.Records = slices.DeleteFunc(page.Records, func(rec claim.Record) bool { return !l.Filter.Matches(&rec, page.Now) })
	return page, err
}

// nextScanLimit sizes a step to take stepTime at the previous step's speed.
func nextScanLimit(scanned int, took time.Duration) int {
	growth := min(stepGrowthMax, float64(stepTime)/float64(max(took, 1)))
	return min(max(int(float64(scanned)*growth), stepRecordsMin), storage.ListScanMax)
}
