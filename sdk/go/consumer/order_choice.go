package consumer

import (
	"context"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/observe"
)

// A worker cannot tell whether it is alone. On a source that does not keep a key's order across workers, it
// therefore refuses order keys until its configuration says which order it needs.
//
// The first worker to meet a key records that, and later ones stop before they fetch. Otherwise each restart would
// use a delivery, until the messages were parked and lost their places. That remains the fallback without a record.

// Order says how far a source keeps the order of messages with one order key.
type Order uint8

// The kinds of order.
const (
	OrderUnknown Order = iota
	OrderNone
	// OrderPerConnection holds for one worker. Its messages return when its connection closes.
	OrderPerConnection
	// OrderPerWorker holds for one worker, which awaits or takes back the messages of the worker before it.
	OrderPerWorker
	// OrderPerKey holds for any number of workers, because the broker gives each key to one of them.
	OrderPerKey
)

// keyedStore is a [Service] or [Inbox] handler.
type keyedStore interface {
	recordStore
	exists(ctx context.Context, a *attempt, e warifu.Event) (bool, error)
}

var _, _ keyedStore = (*serviceHandler)(nil), (*inboxHandler[any])(nil)

func (c *Config) mustChooseOrder(s *Settings) bool {
	return c.SingleActive == nil && !c.UnorderedAcrossWorkers && s.Order != OrderUnknown && s.Order != OrderPerKey
}

func orderChoiceError(order Order) error {
	keep := "set SingleActive: &consumer.SingleActive{Client: client} on all workers"
	// A quorum queue takes messages back as the connections close, and tells no original position.
	fetched := "; on RabbitMQ, messages that several workers have fetched may already be out of order, so check the queue first"
	if order == OrderNone {
		keep, fetched = "use a source that has one, such as a FIFO queue", ""
	}
	return ConfigError("messages have order keys, but this source does not keep their order across workers; "+
		"to keep the order, %s; if you do not need it, set UnorderedAcrossWorkers: true%s", keep, fetched)
}

// checkOrder refuses at the start what is already known.
func (c *Config) checkOrder(ctx context.Context, s *Settings, p *warifu.Policy) error {
	if !c.mustChooseOrder(s) {
		return c.checkSingleActive(s, p)
	}
	keyed := c.OrderKey != nil
	if store, e := c.keyedRecord(s); store != nil && !keyed {
		ctx, cancel := context.WithTimeout(ctx, bookkeepingTimeout)
		defer cancel()
		keyed, _ = store.exists(ctx, &attempt{}, e) // after an error, the first key stops the worker
	}
	if keyed {
		return orderChoiceError(s.Order)
	}
	return nil
}

// refuseOrderKey returns an error if the message has a key that the configuration has made no choice for.
func (j *job) refuseOrderKey() error {
	if j.OrderKey == "" || !j.cfg.mustChooseOrder(&j.settings) {
		return nil
	}
	j.recordKeyed.Do(func() {
		if store, e := j.cfg.keyedRecord(&j.settings); store != nil {
			_, _ = recordOnce(j.stopping, store, e, []byte{1}) // after an error, the next worker tries again
		}
	})
	return orderChoiceError(j.settings.Order)
}

// keyedRecord returns the bookkeeping event which says that the source has order keys, and its store, if there is one.
func (c *Config) keyedRecord(s *Settings) (keyedStore, warifu.Event) {
	store, _ := c.Handler.(keyedStore)
	if observe.On(c.Handler) { // it would report the record as an event
		store = nil
	}
	return store, warifu.Event{Consumer: c.Name, ID: keyedSourceID(s.Source), Digests: sourceDigests(), Time: time.Now()}
}
