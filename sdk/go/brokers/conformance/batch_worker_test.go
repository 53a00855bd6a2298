package conformance

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
)

// These are the worker's batch handlers. An event with Poison fails its whole batch, so the loop must
// find it. One with the fault "bug" fails only its own item. A crash point is passed once for each event.

type batchEvent struct {
	event
	item *consumer.Item
}

// beginBatch records the batch, and returns the items that it has not failed.
func (w *worker) beginBatch(items []consumer.Item) (batch []batchEvent, _ error) {
	var ids []string
	var sleepMs int
	for i := range items {
		e := batchEvent{item: &items[i]}
		if err := json.Unmarshal(e.item.Message.Body, &e.event); err != nil {
			return nil, err
		}
		if ids, sleepMs = append(ids, e.ID), max(sleepMs, e.SleepMs); e.Fault == "bug" {
			e.item.Fail(consumer.Permanent(errors.New("bug")))
		} else {
			batch = append(batch, e)
		}
	}
	err := w.record("batch", strings.Join(ids, ","))
	for exists(w.Tuning.Hold) {
		time.Sleep(20 * time.Millisecond)
	}
	time.Sleep(time.Duration(sleepMs) * time.Millisecond)
	return batch, err
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

// serviceBatch applies one event after the other, so a kill leaves a batch partly applied.
func (w *worker) serviceBatch(_ context.Context, items []consumer.Item) error {
	batch, err := w.beginBatch(items)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(batch, func(e batchEvent) bool { return e.Poison }) {
		return warifu.Retryable(errors.New("poison"))
	}
	for _, e := range batch {
		w.passCrashPoint("before-effect")
		// A worker that was descheduled past its lease must not act.
		if time.Now().After(e.item.Grant.LeaseUntil) {
			e.item.Fail(warifu.Retryable(errors.New("the lease has expired")))
			continue
		}
		if err := w.record("effect", e.ID); err != nil {
			return err
		}
		w.passCrashPoint("after-effect")
		e.item.Complete(warifu.Completion{})
	}
	return nil
}

// inboxBatch notices poison only after its writes, which the inbox must then roll back.
func (w *worker) inboxBatch(ctx context.Context, items []consumer.Item, tx pgx.Tx) error {
	batch, err := w.beginBatch(items)
	if err != nil {
		return err
	}
	ids := make([]string, len(batch))
	for i := range batch {
		w.passCrashPoint("before-effect")
		ids[i] = batch[i].ID
	}
	if _, err := tx.Exec(ctx, "INSERT INTO effects (id) SELECT unnest($1::text[])", ids); err != nil {
		return err
	}
	for _, e := range batch {
		if e.Poison {
			return errors.New("poison")
		}
		w.passCrashPoint("after-effect")
		e.item.Complete(warifu.Completion{})
	}
	return nil
}
