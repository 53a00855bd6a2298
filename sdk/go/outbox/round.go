package outbox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/google/uuid"

	"github.com/warifu/warifu/sdk/go/sqltx"
)

// round leases slots, publishes a batch of their events, notes what became of
// them, and gives the slots back. A round that is cut short anywhere leaves a
// lease that ends by itself, and events that are published again.
func (r *Relay) round(ctx context.Context) (did, error) {
	id, err := uuid.NewRandom()
	if err != nil {
		return didNothing, fmt.Errorf("generate a lease token: %w", err)
	}
	token := id.String()
	if err := r.readSettings(ctx); err != nil {
		return didNothing, err
	}
	until := time.Now().Add(r.cfg.Lease) // counted from before the database does
	leased, err := r.lease(ctx, token)
	if err != nil || len(leased) == 0 {
		return didNothing, err
	}
	marks, err := r.work(ctx, leased, until)
	// What is known is noted, also when the caller no longer waits for more.
	noted := r.note(context.WithoutCancel(ctx), token, marks)
	released := r.exec(context.WithoutCancel(ctx), r.sql.giveUp, token)
	if released != nil {
		released = fmt.Errorf("release slots: %w", released)
	}
	if len(marks) == 0 {
		return didLease, errors.Join(err, noted, released)
	}
	return didWork, errors.Join(err, noted, released)
}

func (r *Relay) lease(ctx context.Context, token string) (leased []int, err error) {
	err = r.each(ctx, func(rows sqltx.Rows) error {
		var slot int
		err := rows.Scan(&slot)
		leased = append(leased, slot)
		return err //nolint:wrapcheck // wrapped below
	}, r.sql.lease, token, r.cfg.Lease.Microseconds(), slotsPerRound)
	if err != nil {
		return nil, fmt.Errorf("lease slots: %w", err)
	}
	return leased, nil
}

// work takes as much of every slot, so that a full one leaves room for others.
func (r *Relay) work(ctx context.Context, leased []int, until time.Time) ([]mark, error) {
	each := (r.cfg.Batch + len(leased) - 1) / len(leased)
	var batch []Message
	bytes := 0
	for _, slot := range leased {
		of, err := r.waiting(ctx, slot, each, &bytes)
		if err != nil {
			return nil, err
		}
		batch = append(batch, of...)
	}
	if err := r.confirm(ctx, batch); err != nil {
		return nil, err
	}
	return r.send(ctx, batch, until)
}

func (r *Relay) waiting(ctx context.Context, slot, limit int, bytes *int) (all []Message, err error) {
	waits := 0
	if r.cfg.Parking == KeyWaits {
		waits = 1
	}
	err = r.each(ctx, func(rows sqltx.Rows) error {
		if *bytes >= batchBytesMax {
			return nil
		}
		m, err := scan(rows)
		*bytes += len(m.Body)
		all = append(all, m)
		return err
	}, r.sql.batch, slot, waits, limit)
	if err != nil {
		return nil, fmt.Errorf("read slot %d: %w", slot, err)
	}
	return all, nil
}

func scan(row sqltx.Row) (m Message, err error) {
	var headers string
	var made int64
	err = row.Scan(&m.ID, &m.Key, &m.Position, &m.Topic, &m.Body, &m.ContentType, &headers, &made, &m.Attempt)
	if err == nil {
		err = json.Unmarshal([]byte(headers), &m.Headers)
	}
	m.Time = fromMicros(made)
	m.Attempt++ // this one
	if len(m.Body) == 0 {
		m.Body = nil // drivers differ
	}
	return m, err
}

// send publishes wave by wave, as long as the lease covers another call. A key
// whose message was not taken gets no further one.
func (r *Relay) send(ctx context.Context, batch []Message, until time.Time) ([]mark, error) {
	var marks []mark
	stuck := map[string]bool{}
	for _, wave := range waves(batch) {
		var next []Message
		for _, m := range wave {
			if !stuck[m.Key] {
				next = append(next, m)
			}
		}
		if len(next) == 0 {
			continue
		}
		if !r.mayPublish(ctx, until) {
			break
		}
		of, away := r.attempt(ctx, next, stuck)
		marks = append(marks, of...)
		if away != nil {
			return marks, away
		}
	}
	return marks, nil
}

func (r *Relay) mayPublish(ctx context.Context, until time.Time) bool {
	return ctx.Err() == nil && time.Until(until) >= r.cfg.PublishTimeout
}

// attempt publishes one message of each key. What could not be asked, or not
// to the end because ctx ended, is not marked.
func (r *Relay) attempt(ctx context.Context, wave []Message, stuck map[string]bool) (marks []mark, away error) {
	limited, cancel := context.WithTimeout(ctx, r.cfg.PublishTimeout)
	defer cancel()
	for i, err := range publish(limited, r.cfg.Publisher, wave) {
		m := &wave[i]
		if err != nil {
			stuck[m.Key] = m.Key != ""
			if errors.Is(err, ErrUnavailable) || ctx.Err() != nil {
				away = err
				continue
			}
		}
		marks = append(marks, r.patience.verdict(m, err, rand.Float64()))
	}
	return marks, away
}

// note writes down what became of events, unless the lease has gone to another.
func (r *Relay) note(ctx context.Context, token string, marks []mark) error {
	if len(marks) == 0 {
		return nil
	}
	text, err := json.Marshal(marks)
	if err != nil {
		return fmt.Errorf("encode publish results: %w", err)
	}
	noted := map[string]bool{}
	err = r.each(ctx, func(rows sqltx.Rows) error {
		var id string
		err := rows.Scan(&id)
		noted[id] = true
		return err //nolint:wrapcheck // wrapped below
	}, r.sql.mark, token, string(text))
	if err != nil {
		return fmt.Errorf("record the publish results of %d events: %w", len(marks), err)
	}
	r.counts.add(marks, noted)
	return nil
}
