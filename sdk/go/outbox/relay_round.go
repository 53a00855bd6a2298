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
	"uuid"

	"github.com/warifu/warifu/sdk/go/sqltx"
)

// round publishes one batch of events. The outbox is partitioned by key into slots, and only the
// relay that leases a slot publishes its events. A round leases some slots, publishes, records the
// results and releases the slots. If the relay crashes at any step, the lease expires and the
// unrecorded events are published again.
func (r *Relay) round(ctx context.Context) (roundOutcome, error) {
	token := uuid.New().String()
	if err := r.prepare(ctx); err != nil {
		return roundIdle, err
	}
	until := time.Now().Add(r.cfg.Lease) // computed before leasing, so the lease lasts at least until then
	leased, err := r.lease(ctx, token)
	if err != nil || len(leased) == 0 {
		return roundIdle, err
	}
	batch, readErr := r.read(ctx, leased)
	var results []publishResult
	if err = r.confirmReplication(ctx, batch); err == nil {
		results, err = r.publishBatch(ctx, batch, until)
	}
	// Results are recorded even during shutdown.
	recordErr := r.recordResults(context.WithoutCancel(ctx), token, batch, results)
	releaseErr := r.exec(context.WithoutCancel(ctx), r.sql.release, token)
	if releaseErr != nil {
		releaseErr = fmt.Errorf("release slots: %w", releaseErr)
	}
	if len(results) == 0 {
		return roundBlocked, errors.Join(readErr, err, recordErr, releaseErr)
	}
	return roundProgressed, errors.Join(readErr, err, recordErr, releaseErr)
}

func (r *Relay) lease(ctx context.Context, token string) (leased []int, err error) {
	err = r.queryRows(ctx, func(rows sqltx.Rows) error {
		var slot int
		err := rows.Scan(&slot)
		leased = append(leased, slot)
		return err
	}, r.sql.lease, token, r.cfg.Lease.Microseconds(), slotsPerRound, r.blocked.mask(time.Now()))
	if err != nil {
		return nil, fmt.Errorf("lease slots: %w", err)
	}
	return leased, nil
}

// publishBatch publishes the batch in waves of at most one message per key, while the lease has
// time for another Publish call. After a message fails, it skips the later messages of that key.
func (r *Relay) publishBatch(ctx context.Context, batch []Message, until time.Time) ([]publishResult, error) {
	var results []publishResult
	var unavailable error
	blockedKeys := map[string]bool{}
	for _, wave := range splitIntoWaves(batch) {
		var next []Message
		suspended := r.topics.suspended(time.Now())
		for _, m := range wave {
			if slices.Contains(suspended, m.Topic) {
				blockedKeys[m.Key] = m.Key != ""
				continue
			}
			if !blockedKeys[m.Key] {
				next = append(next, m)
			}
		}
		if len(next) == 0 {
			continue
		}
		if !r.mayPublish(ctx, until) {
			break
		}
		waveResults, unavailableErr := r.publishWave(ctx, next, blockedKeys)
		results = append(results, waveResults...)
		unavailable = cmp.Or(unavailable, unavailableErr)
	}
	return results, unavailable
}

func (r *Relay) mayPublish(ctx context.Context, until time.Time) bool {
	return ctx.Err() == nil && time.Until(until) >= r.cfg.PublishTimeout
}

// publishWave makes one Publish call, and adds the keys of failed messages to blockedKeys. A
// failure caused by a broker outage or by shutdown does not count towards RelayConfig.AttemptsMax.
func (r *Relay) publishWave(ctx context.Context, wave []Message, blockedKeys map[string]bool) (results []publishResult, unavailableErr error) {
	limited, cancel := context.WithTimeout(ctx, r.cfg.PublishTimeout)
	defer cancel()
	start := time.Now()
	errs := publish(limited, r.cfg.Publisher, wave)
	now := time.Now()
	accepted, sinceSent := r.topics.record(wave, errs, start, now)
	for i, err := range errs {
		m := &wave[i]
		if err != nil {
			blockedKeys[m.Key] = m.Key != ""
		}
		if err == nil || ctx.Err() == nil && !errors.Is(err, ErrUnavailable) {
			results = append(results, r.retry.resultOf(m, err, sinceSent, rand.Float64()))
			continue
		}
		unavailableErr = fmt.Errorf("publish event %q to topic %q: %w", m.ID, m.Topic, err)
		if accepted[m.Topic] && ctx.Err() == nil { // the topic took other messages, so only part of it is down, such as a partition
			delay := max(r.cfg.DelayMin, cooldown(now.Sub(start)))
			results = append(results, publishResult{ID: m.ID, Delay: delay.Microseconds(), Error: sanitizeError(err.Error()), Uncounted: true})
		}
	}
	return results, unavailableErr
}

// recordResults stores the publish results, except for slots whose lease the relay has lost.
func (r *Relay) recordResults(ctx context.Context, token string, batch []Message, results []publishResult) error {
	if len(results) == 0 {
		return nil
	}
	text, err := json.Marshal(results)
	if err != nil {
		return fmt.Errorf("encode publish results: %w", err)
	}
	recorded := map[string]bool{}
	err = r.queryRows(ctx, func(rows sqltx.Rows) error {
		var id string
		err := rows.Scan(&id)
		recorded[id] = true
		return err
	}, r.sql.mark, token, string(text))
	if err != nil {
		return fmt.Errorf("record the publish results of %d events: %w", len(results), err)
	}
	r.counts.add(results, recorded)
	r.logResults(batch, results, recorded)
	return nil
}

// splitIntoWaves puts the nth message of each key into wave n, so that it is published only after
// the previous one has succeeded. Messages without a key go into the first wave.
func splitIntoWaves(batch []Message) [][]Message {
	var all [][]Message
	seen := map[string]int{}
	for _, m := range batch {
		n := 0
		if m.Key != "" {
			n = seen[m.Key]
			seen[m.Key]++
		}
		if n == len(all) {
			all = append(all, nil)
		}
		all[n] = append(all[n], m)
	}
	return all
}
