package pebble

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// listScannedMax is the default bound on the keys scanned for one page when few match the filters.
const listScannedMax = 10_000

// listPauseEvery is a few milliseconds of work. Someone waits for a list, so it pauses less often
// than a background scan: on a busy machine, each pause lasts much longer than it asks for.
const listPauseEvery = 8192

// List implements storage.Store. The cursor is the last key scanned.
func (s *Store) List(ctx context.Context, l storage.List) (page storage.Page, err error) {
	if err := s.enter(ctx, 0); err != nil {
		return page, err
	}
	defer s.closeMu.RUnlock()
	if l.Limit < 1 || l.Limit > storage.ListLimitMax {
		return page, fmt.Errorf("list: limit %d must be between 1 and %d", l.Limit, storage.ListLimitMax)
	}
	lower, upper, err := listBounds(l)
	if err != nil {
		return page, err
	}
	page.Now, _ = s.clock.now()
	l.ScanLimit = l.ScanLimitOr(listScannedMax)
	if len(l.States) > 0 && !slices.Contains(l.States, claim.Completed) {
		return s.listUnfinished(ctx, &l, lower, upper, page.Now)
	}
	v, err := s.view(ctx, lower, upper)
	if err != nil {
		return page, s.wrapError("list", err)
	}
	defer func() { err = errors.Join(err, s.wrapError("list", v.close())) }()
	for v.next() {
		if len(page.Records) == l.Limit || page.Scanned == l.ScanLimit {
			return page, s.waitDurable(ctx, s.latestCommit(nil))
		}
		if page.Scanned++; page.Scanned%listPauseEvery == 0 {
			time.Sleep(pauseDuration) // with few cores, a scan that never blocks would delay requests
		}
		if err := listOne(v, &l, &page); err != nil {
			return storage.Page{}, s.wrapError("list", err)
		}
		page.Cursor = append(page.Cursor[:0], v.key...)
	}
	page.Cursor = nil
	return page, s.waitDurable(ctx, s.latestCommit(nil))
}

// listUnfinished serves a list that excludes COMPLETED records. It scans the index of unfinished
// records, and reads only those whose indexed state matches the filter.
func (s *Store) listUnfinished(ctx context.Context, l *storage.List, lower, upper []byte, now claim.Time) (storage.Page, error) {
	page := storage.Page{Now: now}
	cursor, err := s.walkUnfinished(ctx, lower, upper, listScannedMax, func(encoded []byte, summary *claim.Record) (bool, error) {
		if page.Scanned++; !slices.Contains(l.States, summary.Effective(now)) {
			return false, nil
		}
		key, err := parseRecordKey(encoded)
		if err != nil {
			return false, err
		}
		s.mu.Lock()
		value := s.memtableValue(maphash.Bytes(s.seed, encoded), encoded)
		s.mu.Unlock()
		var rec claim.Record
		if _, err := s.decode(value, encoded, key, &rec); err != nil {
			return false, err
		}
		if rec.State != claim.Absent {
			addToPage(&page, &rec, l)
		}
		return len(page.Records) == l.Limit, nil
	})
	if err != nil {
		return storage.Page{}, err
	}
	page.Cursor = cursor
	return page, s.waitDurable(ctx, s.latestCommit(nil))
}

// listOne rejects most records by their summary, which takes no allocation to read.
func listOne(v *view, l *storage.List, page *storage.Page) error {
	var rec claim.Record
	if err := summarize(&rec, v.value); err != nil || !l.Filter.MayMatch(&rec, page.Now) {
		return err
	}
	key, err := parseRecordKey(v.key)
	if err != nil {
		return err
	}
	if _, err := decodeRecord(&rec, key, v.value); err != nil {
		return err
	}
	addToPage(page, &rec, l)
	return nil
}

// addToPage adds rec without its result body, unless a filter excludes it.
func addToPage(page *storage.Page, rec *claim.Record, l *storage.List) {
	if len(l.States) > 0 && !slices.Contains(l.States, rec.Effective(page.Now)) || !l.Filter.Matches(rec, page.Now) {
		return
	}
	if rec.Completion != nil && len(rec.Completion.Body) > 0 {
		c := *rec.Completion
		c.Body = nil
		rec.Completion = &c
	}
	rec.StepResults = nil
	page.Records = append(page.Records, *rec)
}

func listBounds(l storage.List) (lower, upper []byte, err error) {
	if l.Prefix != "" && l.Consumer == "" {
		return nil, nil, errors.New("list: a prefix requires a consumer")
	}
	lower = binary.BigEndian.AppendUint64([]byte{recordPrefix}, uint64(l.Tenant))
	if l.Consumer != "" {
		lower = append(append(lower, l.Consumer...), 0)
		lower = append(lower, l.Prefix...)
	}
	upper = successor(lower)
	if l.Cursor == nil {
		return lower, upper, nil
	}
	if !bytes.HasPrefix(l.Cursor, lower) {
		return nil, nil, storage.ErrCursor
	}
	if _, err := parseRecordKey(l.Cursor); err != nil {
		return nil, nil, storage.ErrCursor
	}
	return append(slices.Clone(l.Cursor), 0), upper, nil
}
