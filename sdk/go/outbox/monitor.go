package outbox

import (
	"context"
	"log/slog"
	"time"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// stallAfter is the age at which an unpublished event is logged as stalled, and the interval
// between checks.
const stallAfter = 30 * time.Second

// monitor periodically warns about stalled events and calls checkIndex. It runs in a separate
// goroutine, so it also works while the publisher hangs.
func (r *Relay) monitor(ctx context.Context) {
	for backoff.Sleep(ctx, stallAfter) == nil {
		r.checkIndex(ctx)
		if err := r.reportStall(ctx); err != nil && ctx.Err() == nil {
			r.cfg.Logger.Warn("outbox: cannot check for stalled events", "error", err)
		}
	}
}

// checkIndex warns once if the outbox table lacks its optional index, whose name ends in "_heads".
func (r *Relay) checkIndex(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, statementTimeout)
	defer cancel()
	var found bool
	if r.cfg.DB.QueryRow(ctx, r.sql.hasIndex, r.sql.indexName).Scan(&found) != nil {
		return // Run already logs database failures
	}
	r.indexed.Store(found)
	if warned := r.indexWarned.Swap(!found); !found && !warned {
		r.cfg.Logger.Warn("outbox: an index is missing, so a blocked key slows other keys; run the statement (drop the index first if a failed build left it invalid)",
			"statement", r.sql.createIndex)
	}
}

func (r *Relay) reportStall(ctx context.Context) error {
	var oldest Event
	var lastError string
	var micros int64
	err := r.queryRows(ctx, func(row sqltx.Rows) error {
		return row.Scan(&oldest.ID, &oldest.Key, &oldest.Topic, &lastError, &micros)
	}, r.sql.oldest)
	age := time.Duration(micros) * time.Microsecond
	if err != nil || age < stallAfter {
		return err
	}
	var blocker string
	if r.cfg.Parking == KeyWaits && oldest.Key != "" {
		err = r.queryRows(ctx, func(row sqltx.Rows) error { return row.Scan(&blocker) }, r.sql.blocker, oldest.Key)
	}
	log := r.logger(&oldest).With("age", age.Round(time.Second))
	if blocker != "" {
		log.Warn("outbox: events are waiting behind a parked event; retry or discard it", "parked_event_id", blocker)
	} else {
		log.Warn("outbox: the oldest event is still unpublished", "last_error", lastError)
	}
	return err
}

// logResults logs a batch's failures: one line for each event that the relay gave up on (parked),
// and one line for all events that it will retry.
func (r *Relay) logResults(batch []Message, results []publishResult, recorded map[string]bool) {
	if lost := len(results) - len(recorded); lost > 0 {
		r.cfg.Logger.Warn("outbox: the lease was lost during a batch; its events will be published again", "count", lost)
	}
	failed := map[string]publishResult{}
	for _, result := range results {
		if recorded[result.ID] && result.State != stateSent && !result.Uncounted {
			failed[result.ID] = result
		}
	}
	var retries []*Message
	for i := range batch {
		m := &batch[i]
		if result, ok := failed[m.ID]; result.State == stateParked {
			r.logger(&m.Event).Error("outbox: event parked; retry or discard it", "attempts", m.Attempt, "error", result.Error)
		} else if ok {
			retries = append(retries, m)
		}
	}
	if len(retries) > 0 {
		m := retries[0]
		r.logger(&m.Event).Warn("outbox: publish failed; will retry", "attempts", m.Attempt, "error", failed[m.ID].Error, "failed_in_batch", len(retries))
	}
}

func (r *Relay) logger(e *Event) *slog.Logger {
	return r.cfg.Logger.With("event_id", e.ID, "key", e.Key, "topic", e.Topic)
}
