package storagetest

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// Lapsed implements storage.Store. It returns the shard's overdue records by lease expiry.
func (m *Model) Lapsed(ctx context.Context, step storage.LapseStep) (storage.Lapses, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now, err := m.begin(ctx)
	if err != nil {
		return storage.Lapses{}, err
	}
	if err := step.Check(modelShards); err != nil {
		return storage.Lapses{}, err
	}
	after, err := decodeLapse(step.Cursor)
	if err != nil {
		return storage.Lapses{}, err
	}
	var due []claim.Record
	for key, rec := range m.mu.records {
		passed := len(step.Cursor) > 0 && compareLapses(rec, after) <= 0
		if shardOf(key) == step.Shard && rec.Overdue(now) && rec.LeaseUntil >= step.After && !passed {
			due = append(due, rec)
		}
	}
	slices.SortFunc(due, compareLapses)
	out := storage.Lapses{Now: now}
	if len(due) > step.Limit {
		due = due[:step.Limit]
		out.Cursor = encodeLapse(due[step.Limit-1])
	}
	out.Records, out.Looked = due, len(due)
	return out, nil
}

func compareLapses(a, b claim.Record) int {
	return cmp.Or(cmp.Compare(a.LeaseUntil, b.LeaseUntil), compareKeys(a.Key, b.Key))
}

func encodeLapse(rec claim.Record) []byte {
	return append(fmt.Appendf(nil, "%d ", rec.LeaseUntil), encodeCursor(rec.Key)...)
}

// decodeLapse decodes a cursor into the Key and LeaseUntil of a record.
func decodeLapse(cursor []byte) (rec claim.Record, err error) {
	if len(cursor) == 0 {
		return rec, nil
	}
	_, key, _ := bytes.Cut(cursor, []byte(" "))
	if _, err := fmt.Sscanf(string(cursor), "%d ", &rec.LeaseUntil); err != nil {
		return rec, storage.ErrCursor
	}
	if rec.Key, err = decodeCursor(key); err != nil || !bytes.Equal(encodeLapse(rec), cursor) {
		return rec, storage.ErrCursor
	}
	return rec, nil
}
