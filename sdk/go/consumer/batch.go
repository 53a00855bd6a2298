package consumer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/identity"
	"github.com/warifu/warifu/sdk/go/internal/observe"
)

// BatchConfig configures a [Batch]. Name, ID and Handler are required. A field that [Config] also
// has keeps its meaning and its default.
type BatchConfig struct {
	Name    string
	ID      IDSource
	Handler Handler

	Digests      func(*Message) ([]warifu.Digest, error)
	Time         func(*Message) (time.Time, error)
	Skip         func(*Message) bool
	OrderKey     func(*Message) string
	Concurrency  int
	Logger       *slog.Logger
	HideEventIDs bool

	// UnorderedAcrossWorkers accepts that only each batch keeps a key's order. Without it, a message that has
	// an order key fails with [ErrConfig], unless its delivery has one from the platform, such as a FIFO group.
	UnorderedAcrossWorkers bool

	// RedeliveryWindow is how long the platform can redeliver a message. It becomes
	// [warifu.Event.RedeliveryWindow]. The default of module brokers/sqslambda is 14 days, the longest
	// that SQS keeps a message.
	RedeliveryWindow time.Duration
	// MinHandlerTime is the time that must be left for a handler to start. A slower [Service]
	// handler raises it for the rest of its batch. Default: 500 ms. Set it to the handler's longest
	// normal duration, because an interrupted handler's outcome is unknown.
	MinHandlerTime time.Duration
	// AwaitHungHandlers keeps Process from returning while a [Service] handler runs, so that the
	// platform kills the handler. By default it is frozen, and can act long after its lease. Set it
	// with [WithRecovery], because a freeze can outlast any recovery delay.
	AwaitHungHandlers bool
}

// Batch processes the messages that a serverless platform passes to a function. The platform
// acknowledges, redelivers and dead-letters them. For AWS Lambda, use the module brokers/sqslambda.
// A Batch is safe for concurrent use.
type Batch struct {
	cfg            Config
	window         time.Duration
	minHandlerTime time.Duration
	awaitHung      bool
	abandoned      atomic.Int64 // handlers that have outlived their Process call
}

// Errors for messages whose handler [Batch.Process] did not start.
var (
	ErrNoTime  = errors.New("too little time is left to start the handler; use a longer function timeout or smaller batches")
	ErrBlocked = warifu.ErrBlocked
)

var errUnfinished = fmt.Errorf("%w, or its completion was not confirmed in time", ErrHandlerTimeout)

// NewBatch validates cfg. It does not open any connections.
func NewBatch(cfg BatchConfig) (*Batch, error) {
	b := &Batch{window: cfg.RedeliveryWindow, minHandlerTime: cmp.Or(cfg.MinHandlerTime, 500*time.Millisecond), awaitHung: cfg.AwaitHungHandlers, cfg: Config{
		Name: cfg.Name, ID: cfg.ID, Handler: cfg.Handler, Digests: cfg.Digests, Time: cfg.Time, Skip: cfg.Skip,
		OrderKey: cfg.OrderKey, Concurrency: cmp.Or(cfg.Concurrency, concurrencyDefault), Logger: cfg.Logger, HideEventIDs: cfg.HideEventIDs,
		UnorderedAcrossWorkers: cfg.UnorderedAcrossWorkers,
	}}
	b.cfg.setDefaults()
	err := b.cfg.validate(false)
	if b.minHandlerTime < 0 {
		err = errors.Join(err, ConfigError("MinHandlerTime must be positive"))
	}
	if b.window < 0 {
		err = errors.Join(err, ConfigError("RedeliveryWindow must not be negative"))
	}
	if err != nil {
		return nil, fmt.Errorf("consumer: %w", err)
	}
	return b, nil
}

// Process handles the deliveries, of which it reads Message, OrderKey and Position. It returns one
// error for each, and logs it. A nil error means that the message may be acknowledged.
//
// The deadline of ctx must be the time when the platform kills the function. Leases end shortly
// after it. Handlers are cancelled shortly before it, and abandoned if they ignore that.
func (b *Batch) Process(ctx context.Context, deliveries []Delivery) []error {
	items := b.plan(deliveries)
	unfinished := errUnfinished
	switch deadline, ok := ctx.Deadline(); {
	case !ok:
		unfinished = ConfigError("the context needs the invocation's deadline")
	case time.Until(deadline) < b.minHandlerTime:
		unfinished = ErrNoTime
	default:
		newInvocation(b, deadline).run(ctx, items)
	}
	errs := make([]error, len(items))
	for i, it := range items {
		if errs[i] = unfinished; isClosed(it.done) {
			errs[i] = it.err
		}
		if errs[i] != nil {
			b.log(it).WarnContext(ctx, "warifu: message left for redelivery", "error", errs[i])
		}
	}
	return errs
}

// batchItem is one message of a batch.
type batchItem struct {
	Delivery
	identity identity.Identity
	previous *batchItem // has the same order key, and must succeed first
	after    *batchItem // must finish first, with any outcome
	done     chan struct{}
	err      error // final once done is closed
}

// plan identifies the messages and links each to those that it must wait for. Links point only to
// earlier messages, so they cannot form a cycle.
func (b *Batch) plan(deliveries []Delivery) []*batchItem {
	items := make([]*batchItem, len(deliveries))
	lastOfKey, lastOfEvent := map[string]*batchItem{}, map[string]*batchItem{}
	var unknownKey error // any later message may have that key
	for i := range deliveries {
		it := &batchItem{Delivery: deliveries[i], done: make(chan struct{})}
		items[i] = it
		m, log := &it.Message, func() *slog.Logger { return b.log(it) }
		skip, outage := callOr(m, log, "Skip", b.cfg.Skip, false)
		if skip {
			close(it.done)
			continue
		}
		key, err := callOr(m, log, "OrderKey", b.cfg.OrderKey, cmp.Or(it.OrderKey, m.Header(HeaderOrderKey)))
		if unknownKey = cmp.Or(unknownKey, err); key != "" {
			it.previous, lastOfKey[key] = lastOfKey[key], it
		}
		var unordered error
		if key != "" && it.OrderKey == "" && !b.cfg.UnorderedAcrossWorkers {
			unordered = orderChoiceError(OrderNone)
		}
		if it.err = cmp.Or(unordered, unknownKey, outage); it.err == nil {
			if _, it.err = b.cfg.complete(&it.identity, m); observe.On(b.cfg.Handler) {
				m.unusable, it.err = it.err, nil
			}
		}
		if it.err != nil {
			close(it.done)
			continue
		}
		// A duplicate that ran beside its original would find the event in progress.
		event := it.identity.ID
		if b.cfg.Concurrency == 1 {
			event = "" // a single chain keeps the order of the whole batch
		} else if event == "" { // an observed message without an ID
			continue
		}
		it.after, lastOfEvent[event] = lastOfEvent[event], it
	}
	return items
}

func (b *Batch) log(it *batchItem) *slog.Logger {
	log := b.cfg.Logger.With("topic", it.Message.Topic, "position", it.Position)
	if it.identity.ID == "" || b.cfg.HideEventIDs {
		return log
	}
	return log.With("event_id", it.identity.ID)
}
