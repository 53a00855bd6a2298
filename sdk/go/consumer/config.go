package consumer

import (
	"cmp"
	"errors"
	"log/slog"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/digest"
	"github.com/warifu/warifu/sdk/go/internal/validate"
)

// Config configures a [Consumer], a loop that fetches messages from a broker and runs a handler for
// each. Name, Broker, ID and Handler are required.
//
// If ID, Digests or Time returns an [Unavailable] error, the loop pauses and calls it again. Skip and
// OrderKey have no error result, and report an outage by panicking with such an error. During the
// pause, the loop stops fetching, and repeats the call at least every 5 s. If the function fails
// for one message alone, others continue, but none overtakes a message whose order key is unknown.
// After any other panic in Skip or OrderKey, the loop handles the message without that function.
type Config struct {
	// Name is the Warifu consumer whose policy applies.
	Name   string
	Broker Broker
	ID     IDSource
	// Handler is usually the result of [Service], [Inbox], [ServiceBatch] or [InboxBatch].
	Handler Handler

	// Digests fingerprints the content, to detect a reused ID. Default: the SHA-256
	// of the body. Use package digest if a resend can serialize the body differently.
	Digests func(*Message) ([]warifu.Digest, error)
	// Time returns when the event was created, so that Warifu can detect events older
	// than its retention. Default: no event time.
	//
	// A dead-letter redrive is a new message, so take the time and the event ID from the
	// body. A very late redrive is then TOO_OLD instead of new.
	Time func(*Message) (time.Time, error)
	// Skip selects messages to acknowledge without handling them. They need no ID.
	Skip func(*Message) bool
	// OrderKey groups messages that this worker must handle one at a time, in order. An empty
	// key means no order. Default: the Kafka key or SQS FIFO group, or else [HeaderOrderKey].
	OrderKey func(*Message) string
	// SingleActive keeps that order across workers, by letting only one of them consume. Default: all do.
	SingleActive *SingleActive
	// UnorderedAcrossWorkers accepts that only each worker keeps that order. Except on Kafka and SQS FIFO, order
	// keys need one of these two options. Without either, Run stops with [ErrConfig] before it handles a key.
	UnorderedAcrossWorkers bool

	// Concurrency bounds running handlers. Up to 4,096 more messages can wait for a retry,
	// unless Concurrency is 1. Default: 16, or 2 with batches.
	Concurrency int
	// BatchSize is the most messages that one call of a [ServiceBatch] or [InboxBatch] handler gets, up to
	// 10,000. The worker fetches up to Concurrency times as many. Default: 500.
	BatchSize int
	// BatchWait is how long a message waits for its batch to fill. Default: 100 ms.
	BatchWait time.Duration
	// RetryPeriod is how long a message may keep failing before it is dead-lettered. The consumer's
	// redelivery window limits it. Default: one hour, unless MaxAttempts is set.
	// Then only MaxAttempts limits the retries. Without a period, the loop retries in place and
	// counts failures of any kind.
	RetryPeriod time.Duration
	// MaxAttempts is the number of handler failures after which a message is dead-lettered. With a
	// retry period, it limits only the runs that timed out or may have had an effect, and the loop
	// spreads them over that period. Default: 5.
	MaxAttempts int
	// RetryDelay is the backoff after the first failure. It doubles up to one minute, and
	// then grows slowly for the rest of a retry period. Default: 1 s.
	RetryDelay time.Duration
	// MaxPause limits how long the loop pauses when every event fails, which suggests an outage.
	// Failures during a pause do not count, but for those that MaxAttempts limits within a retry
	// period. If MaxPause is negative, only [Unavailable] errors cause a pause. Default: 60 times
	// RetryDelay per failed event.
	MaxPause time.Duration
	// HandlerTimeout limits one run of a [Service] or [Inbox] handler. Exceeding it counts as a
	// failure. The loop cancels the handler's context, and abandons a handler that ignores the
	// cancellation. Default: no limit.
	//
	// Without a limit, hung handlers use up Concurrency, or an inbox's connection pool, and the loop
	// only warns after 30 s. With one, it abandons a handler 3 s after the cancellation. The policy's
	// hold_max has the same effect. Above 1,024 abandoned handlers, hung ones count towards
	// Concurrency again.
	//
	// An abandoned Service handler's lease expires, so under REGRANT the effect can repeat. Its late
	// result or Retryable error still applies, unless the event was granted again. An abandoned Inbox
	// handler's transaction is rolled back, and its later statements fail. An inbox also retries a
	// transaction that has not started within HandlerTimeout plus 10 s.
	HandlerTimeout time.Duration
	// ParkDelay is the interval between checks of an event that is in doubt or waits for a retry,
	// at most 15 minutes. Default: 1 minute. A message resumes within this time after an operator resolves
	// or retries its event.
	ParkDelay time.Duration
	// DrainTimeout is how long running handlers may continue after Run's context
	// is done. Then the loop cancels them, and abandons them 3 s later. Run and the client's
	// Close end within 5 s after it, or within 30 s if that is later. Default: 25 s.
	//
	// Allow the whole shutdown in terminationGracePeriodSeconds (Kubernetes), stopTimeout (ECS) or
	// TimeoutStopSec (systemd). [warifu.WithCloseTimeout] overrides the deadline of Close. The loop
	// warns when a handler outlasts DrainTimeout, at most every 10 minutes.
	DrainTimeout time.Duration
	// StallTimeout is how long hung handlers may stop the consumer before [Consumer.Health] fails.
	// Set it above the slowest handler. Default: 5 minutes, or twice DrainTimeout or HandlerTimeout
	// if that is longer.
	StallTimeout time.Duration
	// MaxMissingIDs is the number of consecutive messages without a usable ID after which
	// Run fails. A negative value disables the limit. Default: 3 until a usable ID has been
	// seen, then 100.
	MaxMissingIDs int
	// Logger defaults to slog.Default(). The attribute position is the partition and offset on Kafka,
	// the sequence on JetStream, and otherwise the message or entry ID, if there is one.
	Logger *slog.Logger
	// HideEventIDs keeps event IDs out of the loop's log attributes. Logged commands then have the
	// placeholder EVENT_ID.
	HideEventIDs bool
}

const (
	concurrencyDefault = 16
	concurrencyMax     = 10_000
	batchSizeMax       = 10_000
	// inFlightMax leaves room below RabbitMQ's largest prefetch count, for the messages that wait.
	inFlightMax        = 20_000
	retryPeriodDefault = time.Hour
	// parkDelayMax stays below RabbitMQ's 30-minute consumer timeout, because the
	// loop holds a parked message until it is due.
	parkDelayMax = 15 * time.Minute
)

func (c *Config) setDefaults() {
	if kind := batchingOf(c.Handler); kind == serviceBatches || kind == inboxBatches {
		c.BatchSize = cmp.Or(c.BatchSize, 500)
	}
	if c.BatchSize != 0 {
		c.Concurrency, c.BatchWait = cmp.Or(c.Concurrency, 2), cmp.Or(c.BatchWait, 100*time.Millisecond)
	}
	c.Concurrency = cmp.Or(c.Concurrency, concurrencyDefault)
	if c.MaxAttempts == 0 {
		c.RetryPeriod = cmp.Or(c.RetryPeriod, retryPeriodDefault)
	}
	c.MaxAttempts = cmp.Or(c.MaxAttempts, 5)
	c.RetryDelay = cmp.Or(c.RetryDelay, time.Second)
	c.ParkDelay = cmp.Or(c.ParkDelay, time.Minute)
	c.DrainTimeout = cmp.Or(c.DrainTimeout, drainTimeoutDefault)
	c.StallTimeout = cmp.Or(c.StallTimeout, max(5*time.Minute, 2*c.DrainTimeout, 2*c.HandlerTimeout))
	c.Logger = cmp.Or(c.Logger, slog.Default()).With("consumer", c.Name)
	if c.Digests == nil {
		c.Digests = func(m *Message) ([]warifu.Digest, error) { return []warifu.Digest{digest.Raw(m.Body)}, nil }
	}
	c.ID, c.Digests = readLegacyBody(c.ID), readLegacyBody(c.Digests)
}

// inFlight is the number of messages that the worker works on at once.
func (c *Config) inFlight() int { return c.Concurrency * max(1, c.BatchSize) }

func (c *Config) validate(needsBroker bool) error {
	var errs []error
	require := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, ConfigError(format, args...))
		}
	}
	require(validate.IsName(c.Name), "Name %q must be 1-128 characters of [A-Za-z0-9._/-]", c.Name)
	require(c.Broker != nil || !needsBroker, "Broker is required")
	require(c.ID != nil, "ID is required: use MessageID, Header or JSONField")
	require(c.Handler != nil, "Handler is required: use Service or Inbox")
	require(c.SingleActive == nil || !c.UnorderedAcrossWorkers, "set only one of SingleActive and UnorderedAcrossWorkers")
	require(c.Concurrency >= 1 && c.Concurrency <= concurrencyMax, "Concurrency must be 1-%d", concurrencyMax)
	if kind := batchingOf(c.Handler); needsBroker && (c.BatchSize != 0 || c.BatchWait != 0) {
		require(kind != noBatches, "BatchSize and BatchWait need a batch handler: use ServiceBatch or InboxBatch")
		require(c.BatchSize >= 1 && c.BatchSize <= batchSizeMax || kind == noBatches, "BatchSize must be 1-%d", batchSizeMax)
		require(c.inFlight() <= inFlightMax, "Concurrency times BatchSize must be at most %d", inFlightMax)
		require(c.BatchWait >= 0, "BatchWait must not be negative")
		require(kind != serviceBatches || c.Concurrency > 1 || c.BatchSize == 1,
			"Concurrency 1 keeps the order of the source, which a bulk call cannot; set it to at least 2, and use OrderKey for messages that need an order")
	}
	if h, ok := c.Handler.(*serviceHandler); ok && h.invalid != nil {
		errs = append(errs, ConfigError("%w", h.invalid))
	}
	require(c.MaxAttempts >= 1, "MaxAttempts must be positive")
	require(c.RetryPeriod >= 0, "RetryPeriod must not be negative")
	require(c.StallTimeout > 0, "StallTimeout must be positive")
	require(c.RetryDelay > 0, "RetryDelay must be positive")
	require(c.ParkDelay >= 100*time.Millisecond && c.ParkDelay <= parkDelayMax, "ParkDelay must be 100ms-%s", parkDelayMax)
	require(c.HandlerTimeout >= 0, "HandlerTimeout must not be negative")
	require(c.DrainTimeout > 0, "DrainTimeout must be positive")
	return errors.Join(errs...)
}
