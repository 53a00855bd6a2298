package outbox

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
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
	if err := r.prepare(ctx); err != nil {
		return didNothing, err
	}
	until := time.Now().Add(r.cfg.Lease) // counted from before the database does
	leased, err := r.lease(ctx, token)
	if err != nil || len(leased) == 0 {
		return didNothing, err
	}
	batch, unread := r.read(ctx, leased)
	var marks []mark
	if err = r.confirm(ctx, batch); err == nil {
		marks, err = r.send(ctx, batch, until)
	}
	// Results are recorded even during shutdown.
	noted := r.note(context.WithoutCancel(ctx), token, batch, marks)
	released := r.exec(context.WithoutCancel(ctx), r.sql.giveUp, token)
	if released != nil {
		released = fmt.Errorf("release slots: %w", released)
	}
	if len(marks) == 0 {
		return didLease, errors.Join(unread, err, noted, released)
	}
	return didWork, errors.Join(unread, err, noted, released)
}

func (r *Relay) lease(ctx context.Context, token string) (leased []int, err error) {
	err = r.each(ctx, func(rows sqltx.Rows) error {
		var slot int
		err := rows.Scan(&slot)
		leased = append(leased, slot)
		return err //nolint:wrapcheck // wrapped below
	}, r.sql.lease, token, r.cfg.Lease.Microseconds(), slotsPerRound, r.blocked.mask(time.Now()))
	if err != nil {
		return nil, fmt.Errorf("lease slots: %w", err)
	}
	return leased, nil
}

// send publishes wave by wave, as long as the lease covers another call. A key
// whose message was not taken gets no further one.
func (r *Relay) send(ctx context.Context, batch []Message, until time.Time) ([]mark, error) {
	var marks []mark
	var unavailable error
	stuck := map[string]bool{}
	for _, wave := range waves(batch) {
		var next []Message
		suspended := r.topics.suspended(time.Now())
		for _, m := range wave {
			if slices.Contains(suspended, m.Topic) {
				stuck[m.Key] = m.Key != ""
				continue
			}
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
		unavailable = cmp.Or(unavailable, away)
	}
	return marks, unavailable
}

func (r *Relay) mayPublish(ctx context.Context, until time.Time) bool {
	return ctx.Err() == nil && time.Until(until) >= r.cfg.PublishTimeout
}

// attempt publishes one message of each key. What could not be asked, or not
// to the end because ctx ended, is not marked.
func (r *Relay) attempt(ctx context.Context, wave []Message, stuck map[string]bool) (marks []mark, away error) {
	limited, cancel := context.WithTimeout(ctx, r.cfg.PublishTimeout)
	defer cancel()
	start := time.Now()
	errs := publish(limited, r.cfg.Publisher, wave)
	now := time.Now()
	accepted, sinceSent := r.topics.record(wave, errs, start, now)
	for i, err := range errs {
		m := &wave[i]
		if err != nil {
			stuck[m.Key] = m.Key != ""
		}
		if err == nil || ctx.Err() == nil && !errors.Is(err, ErrUnavailable) {
			marks = append(marks, r.patience.verdict(m, err, sinceSent, rand.Float64()))
			continue
		}
		away = fmt.Errorf("publish event %q to topic %q: %w", m.ID, m.Topic, err)
		if accepted[m.Topic] && ctx.Err() == nil { // only a part of the topic is down, such as a partition
			delay := max(r.cfg.DelayMin, cooldown(now.Sub(start)))
			marks = append(marks, mark{ID: m.ID, Delay: delay.Microseconds(), Error: clean(err.Error()), Uncounted: true})
		}
	}
	return marks, away
}

// note writes down what became of events, unless the lease has gone to another.
func (r *Relay) note(ctx context.Context, token string, batch []Message, marks []mark) error {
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
	r.logResults(batch, marks, noted)
	return nil
}
