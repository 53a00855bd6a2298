package outbox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/sdk/go/sqltx"
)

// The outbox is partitioned by key into slots, and a relay reads only the slots that it has leased.
// An event is ready if it can be published now, and is not, for example, waiting for a retry.
// Events with the same key are published in order, so one that is not ready blocks the later ones.

// read fills a batch evenly from the leased slots. An error in one slot does not affect the others.
func (r *Relay) read(ctx context.Context, leased []int) (batch []Message, failed error) {
	limit := (r.cfg.Batch + len(leased) - 1) / len(leased)
	for _, slot := range leased {
		start := time.Now()
		messages, err := r.readSlot(ctx, slot, limit, batchBytesMax/len(leased))
		if err != nil {
			messages, failed = nil, errors.Join(failed, fmt.Errorf("read slot %d: %w", slot, err))
		}
		if len(messages) == 0 {
			r.blocked.add(slot, start, time.Now())
		}
		batch = append(batch, messages...)
	}
	return batch, failed
}

// readSlot returns a slot's oldest ready events. If most of its oldest events are blocked, it
// searches the rest of the slot for unblocked keys.
func (r *Relay) readSlot(ctx context.Context, slot, limit, bytes int) ([]Message, error) {
	s := slotReader{relay: r, slot: slot, bytes: bytes, suspended: r.listParam(r.topics.suspended(time.Now()))}
	if r.cfg.Parking == KeyWaits {
		s.keyWaits = 1
	}
	oldest, err := s.page(ctx, r.sql.batch, limit)
	if err != nil || oldest.rows < limit || oldest.blocked <= limit/2 {
		return oldest.messages, err
	}
	if r.indexed.Load() {
		return s.byKey(ctx, limit)
	}
	scanned, err := s.page(ctx, r.sql.batchScan, limit, r.listParam(oldest.blockedFromStart()))
	return scanned.messages, err
}

// slotReader runs the queries that select a slot's ready events (see queries/ready.sql). Their
// first three parameters are the slot; keyWaits, which is 1 if a parked event blocks the later
// events of its key; and suspended, the list of topics to skip.
type slotReader struct {
	relay                 *Relay
	slot, keyWaits, bytes int
	suspended             string
}

func (s *slotReader) queryRows(ctx context.Context, scan func(sqltx.Rows) error, statement string, args ...any) error {
	return s.relay.queryRows(ctx, scan, statement, append([]any{s.slot, s.keyWaits, s.suspended}, args...)...)
}

func (s *slotReader) page(ctx context.Context, statement string, args ...any) (*page, error) {
	p := &page{bytesLeft: s.bytes, blockedKeys: map[string]bool{}}
	return p, s.queryRows(ctx, p.add, statement, args...)
}

// byKey reads events from the slot's unblocked keys in round-robin order.
func (s *slotReader) byKey(ctx context.Context, limit int) ([]Message, error) {
	r := s.relay
	after, _ := r.cursors[s.slot].Load().(string)
	var keys []string
	err := s.queryRows(ctx, func(rows sqltx.Rows) error {
		keys = append(keys, "")
		return rows.Scan(&keys[len(keys)-1])
	}, r.sql.readyKeys, limit, after)
	if err != nil {
		return nil, err
	}
	if len(keys) < limit {
		keys = append(keys, "") // events without a key come last in the rotation
	}
	r.cursors[s.slot].Store(keys[len(keys)-1])
	p, err := s.page(ctx, r.sql.batchKeys, limit/len(keys), r.listParam(keys))
	if err == nil && len(p.messages) == 0 && after != "" && keys[0] == "" {
		return s.byKey(ctx, limit) // once more, from the first key
	}
	return p.messages, err
}

// page collects each key's events up to the first that is not ready.
type page struct {
	messages      []Message
	rows, blocked int
	bytesLeft     int
	blockedKeys   map[string]bool
}

// blockedFromStart returns the keys whose first event is not ready.
func (p *page) blockedFromStart() (keys []string) {
	for key, blocked := range p.blockedKeys {
		if blocked && !slices.ContainsFunc(p.messages, func(m Message) bool { return m.Key == key }) {
			keys = append(keys, key)
		}
	}
	return keys
}

func (p *page) add(row sqltx.Rows) error {
	if p.bytesLeft <= 0 {
		return nil
	}
	var (
		m       Message
		headers string
		micros  int64
		ready   bool
	)
	if err := row.Scan(&m.ID, &m.Key, &m.Position, &m.Topic, &m.Body, &m.ContentType, &headers, &micros, &m.Attempt, &ready); err != nil {
		return err
	}
	p.rows++
	if !ready || p.blockedKeys[m.Key] {
		p.blocked++
		p.blockedKeys[m.Key] = m.Key != "" // events without a key do not block each other
		return nil
	}
	if err := json.Unmarshal([]byte(headers), &m.Headers); err != nil {
		return fmt.Errorf("decode the headers of event %q: %w", m.ID, err)
	}
	m.Time = fromMicros(micros)
	m.Attempt++ // the row counts only earlier attempts
	if len(m.Body) == 0 {
		m.Body = nil // drivers return either nil or an empty slice
	}
	p.bytesLeft -= len(m.Body)
	p.messages = append(p.messages, m)
	return nil
}
