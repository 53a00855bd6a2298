package pebble

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"hash/maphash"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
)

// Large result bodies are stored separately from their records, and Tally must read them to learn
// their sizes. tallyBodyBytesMax limits those reads per call.
const tallyBodyBytesMax = 32 << 20

// A step that may exceed its Limit reads up to longStepMax records, through a window of longStepWindow.
const (
	longStepMax    = 16 * storage.TenantStepMax
	longStepWindow = 2 * windowMin
)

// Tally implements storage.Store. It counts one page of a tenant's records. The cursor is the last
// key scanned.
//
// Each step costs a pass over the memtables, however few records it counts. It therefore continues
// beyond step.Limit if it may, until it would need another pass.
func (s *Store) Tally(ctx context.Context, step storage.TenantStep) (storage.Tallied, error) {
	if step.Unfinished {
		return s.tallyUnfinished(ctx, step)
	}
	out := storage.Tallied{Counts: map[string]storage.Counts{}}
	var rec claim.Record
	bodies := int64(0)
	step.LimitMax = min(step.LimitMax, longStepMax)
	cursor, err := s.walkTenant(ctx, "tally", step, func(v *view) (stop bool, err error) {
		if len(out.Records) == step.Limit { // one allocation for the rest of a long step
			out.Records = slices.Grow(out.Records, step.LimitMax-step.Limit)
		}
		separateBytes, err := s.tallyOne(v, &rec, &out)
		bodies += separateBytes
		return bodies >= tallyBodyBytesMax || len(out.Records) >= step.Limit && v.windowEnded(), err
	}, func() { out.Now, _ = s.clock.now() })
	if err != nil {
		return storage.Tallied{}, err
	}
	out.Cursor = cursor
	return out, nil
}

// tallyUnfinished counts only live leases and records in doubt, using the index of records that are
// not completed.
func (s *Store) tallyUnfinished(ctx context.Context, step storage.TenantStep) (storage.Tallied, error) {
	lower, upper, err := tenantBounds("tally", step)
	if err != nil {
		return storage.Tallied{}, err
	}
	if err := s.enter(ctx, 0); err != nil {
		return storage.Tallied{}, err
	}
	defer s.closeMu.RUnlock()
	out := storage.Tallied{Counts: map[string]storage.Counts{}}
	out.Now, _ = s.clock.now()
	out.Cursor, err = s.walkUnfinished(ctx, lower, upper, step.Limit, func(key []byte, rec *claim.Record) (bool, error) {
		k, err := parseRecordKey(key)
		out.AddUnfinished(&k, rec)
		return false, err
	})
	if err == nil {
		err = s.waitDurable(ctx, s.latestCommit(nil))
	}
	if err != nil {
		return storage.Tallied{}, err
	}
	return out, nil
}

// tallyOne counts the record that the iterator v is positioned on. It returns the size of the
// record's body if that is stored separately, or else 0. It decodes into rec, and reuses the
// consumer name that the previous call left there.
func (s *Store) tallyOne(v *view, rec *claim.Record, out *storage.Tallied) (separateBytes int64, err error) {
	consumer, eventID, ok := bytes.Cut(v.key[min(recordKeyPrefixLen, len(v.key)):], []byte{0})
	if !ok {
		return 0, errBadKey
	}
	if string(consumer) != rec.Key.Consumer {
		rec.Key.Consumer = string(consumer)
	}
	size, err := summarizeWithSize(rec, v.value)
	if err == nil && hasSeparateBody(v.value) {
		separateBytes, err = s.bodyBytes(v.key)
	}
	if err != nil {
		return 0, err
	}
	out.Add(rec, codec.RecordBytesFixed+int64(len(consumer)+len(eventID)+size)+separateBytes)
	return separateBytes, nil
}

// summarizeWithSize is summarize, and also returns the size of the digests, the progress, the step
// results and the completion as codec.RecordBytes counts them.
func summarizeWithSize(r *claim.Record, value []byte) (size int, err error) {
	if len(value) < versionOffset || value[0] != recordFormat {
		return 0, errBadRecord
	}
	d, flags := decoder{codec.NewReader(value[versionOffset:])}, value[1]
	d.head(r, value)
	if n, encoded := d.SkipPairs(); n > 0 {
		size = encoded
	}
	if flags&flagHistory != 0 {
		d.Bytes()
	}
	if flags&flagProgress != 0 {
		size += len(d.Bytes())
	}
	if flags&flagSteps != 0 {
		d.Bytes() // like the history, the names do not count
		size += len(d.Bytes())
	}
	if flags&flagCompletion != 0 {
		d.Fixed(2 + len(claim.Completion{}.Sum))
		size += len(d.Bytes()) // the content type
		_, metadata := d.SkipPairs()
		if size += metadata; flags&flagBodySeparate == 0 {
			size += len(d.Bytes())
		}
	}
	if !d.Done() || r.State == claim.Absent || r.State > claim.Forgotten {
		return 0, errBadRecord
	}
	return size, nil
}

// bodyBytes returns the size of a separately stored body, or 0 if it has been deleted. It looks in
// the in-memory tables first and in Pebble second. In the opposite order, a flush could move the
// body to Pebble between the two lookups, and both would miss it.
func (s *Store) bodyBytes(recordKey []byte) (int64, error) {
	bodyKey := appendBodyKey(nil, recordKey)
	s.mu.Lock()
	value := s.memtableValue(maphash.Bytes(s.seed, bodyKey), bodyKey)
	s.mu.Unlock()
	if value != nil {
		return int64(len(value)), nil
	}
	value, closer, err := s.db.Get(bodyKey)
	if errors.Is(err, pebble.ErrNotFound) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	n := int64(len(value))
	return n, closer.Close()
}

// walkTenant calls onStart, and then passes a tenant's records to the other callback, up to
// step.Limit or step.LimitMax. That callback can stop the walk early. It returns the cursor for the
// next page, or nil after the tenant's last record.
func (s *Store) walkTenant(ctx context.Context, action string, step storage.TenantStep,
	visit func(v *view) (stop bool, err error), onStart func(),
) (cursor []byte, err error) {
	lower, upper, err := tenantBounds(action, step)
	if err != nil {
		return nil, err
	}
	if err := s.enter(ctx, 0); err != nil {
		return nil, err
	}
	defer s.closeMu.RUnlock()
	onStart()
	v, err := s.view(ctx, lower, upper)
	if err != nil {
		return nil, s.wrapError(action, err)
	}
	defer func() { err = errors.Join(err, s.wrapError(action, v.close())) }()
	stop, limit := false, step.Limit
	if step.LimitMax > limit {
		limit, v.window = step.LimitMax, longStepWindow
	}
	for scanned := 0; v.next(); scanned++ {
		if stop || scanned == limit {
			return cursor, s.waitDurable(ctx, s.latestCommit(nil))
		}
		if stop, err = visit(v); err != nil {
			return nil, s.wrapError(action, err)
		}
		if cursor = append(cursor[:0], v.key...); stop && v.windowEnded() { // looking ahead would cost a pass
			return cursor, s.waitDurable(ctx, s.latestCommit(nil))
		}
	}
	return nil, s.waitDurable(ctx, s.latestCommit(nil))
}

// tenantBounds returns the range of the tenant's record keys after step.Cursor.
func tenantBounds(action string, step storage.TenantStep) (lower, upper []byte, err error) {
	if err := step.Check(action); err != nil {
		return nil, nil, err
	}
	lower = binary.BigEndian.AppendUint64([]byte{recordPrefix}, uint64(step.Tenant))
	upper = successor(lower)
	if step.Cursor == nil {
		return lower, upper, nil
	}
	if _, err := parseRecordKey(step.Cursor); err != nil || !bytes.HasPrefix(step.Cursor, lower) {
		return nil, nil, storage.ErrCursor
	}
	return append(slices.Clone(step.Cursor), 0), upper, nil
}
