package storagetest

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
)

// Consumers implements storage.ConsumerIndex.
func (m *Model) Consumers(ctx context.Context, q storage.ConsumerQuery) (names []string, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, err := m.begin(ctx); err != nil {
		return nil, err
	}
	if err := q.Check(); err != nil {
		return nil, err
	}
	for _, k := range m.sorted() {
		if k.Tenant == q.Tenant && k.Consumer >= q.From {
			names = append(names, k.Consumer)
		}
	}
	names = slices.Compact(names)
	return names[:min(len(names), q.Limit)], nil
}

// Tally implements storage.Store, in the order of keys.
func (m *Model) Tally(ctx context.Context, step storage.TenantStep) (storage.Tallied, error) {
	out := storage.Tallied{Counts: map[string]storage.Counts{}}
	var err error
	out.Cursor, out.Now, err = m.tenantStep(ctx, "tally", step, func(rec claim.Record, now claim.Time) {
		if out.Now = now; step.Unfinished {
			out.AddUnfinished(&rec.Key, &rec)
		} else {
			out.Add(&rec, recordBytes(&rec))
		}
	})
	if err != nil {
		return storage.Tallied{}, err
	}
	return out, nil
}

// recordBytes returns the size that Tally counts for rec, whose body must be loaded.
func recordBytes(rec *claim.Record) int64 {
	var body int64
	if rec.Completion != nil {
		body = int64(len(rec.Completion.Body))
	}
	return codec.RecordBytes(rec, body)
}

// Purge implements storage.Store, in the order of keys.
func (m *Model) Purge(ctx context.Context, step storage.TenantStep) (storage.Purged, error) {
	var out storage.Purged
	var err error
	out.Cursor, _, err = m.tenantStep(ctx, "purge", step, func(rec claim.Record, _ claim.Time) {
		delete(m.mu.records, rec.Key)
		out.Looked++
		out.Deleted++
	})
	return out, err
}

// tenantStep passes one page of a tenant's records to the callback, under the mutex. It returns the
// cursor of the next page and the store time.
func (m *Model) tenantStep(ctx context.Context, action string, step storage.TenantStep, visit func(claim.Record, claim.Time)) ([]byte, claim.Time, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now, err := m.begin(ctx)
	if err != nil {
		return nil, 0, err
	}
	if err := step.Check(action); err != nil {
		return nil, 0, err
	}
	after, err := decodeCursor(step.Cursor)
	if err != nil {
		return nil, 0, err
	}
	atStart := len(step.Cursor) == 0
	if !atStart && after.Tenant != step.Tenant {
		return nil, 0, storage.ErrCursor
	}
	scanned := 0
	unfinishedOnly := action == "tally" && step.Unfinished
	for _, key := range m.sortedWhere(func(r claim.Record) bool { return !unfinishedOnly || r.State != claim.Completed }) {
		if key.Tenant != step.Tenant || (!atStart && compareKeys(key, after) <= 0) {
			continue
		}
		if scanned == step.Limit {
			return encodeCursor(after), now, nil
		}
		scanned++
		after, atStart = key, false
		visit(m.mu.records[key], now)
	}
	return nil, now, nil
}

// Lapsed implements storage.Store, in order of lease expiry.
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
	for key := range m.mu.leased {
		rec := m.mu.records[key]
		if !rec.EndsInDoubt() {
			delete(m.mu.leased, key)
		}
		passed := len(step.Cursor) > 0 && compareLapses(rec, after) <= 0
		if rec.Overdue(now) && shardOf(key) == step.Shard && rec.LeaseUntil >= step.After && !passed {
			due = append(due, WithoutBody(rec))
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
