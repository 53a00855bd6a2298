package adapter

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/warifu/warifu/sdk/go/outbox"
)

// Unavailable marks a publishing error as a broker outage, which the outbox relay does not count
// toward the message's attempt limit.
func Unavailable(err error) error { return fmt.Errorf("%w: %w", outbox.ErrUnavailable, err) }

// Poison marks a publishing error as permanent.
func Poison(err error) error { return fmt.Errorf("%w: %w", outbox.ErrPoison, err) }

// Forbidden marks a publishing error as a denied permission for the message's topic.
func Forbidden(err error) error { return fmt.Errorf("%w: %w", outbox.ErrForbidden, err) }

// NoTopic marks a publishing error as a missing topic.
func NoTopic(err error) error { return fmt.Errorf("%w: %w", outbox.ErrNoTopic, err) }

// publishConcurrency bounds both the number of concurrent topics and the messages in flight per
// topic.
const publishConcurrency = 32

// PublishEach publishes messages concurrently and returns their errors in order.
func PublishEach(messages []outbox.Message, publish func(*outbox.Message) error) []error {
	return PublishByTopic(messages, func(batch []outbox.Message) []error {
		errs := make([]error, len(batch))
		concurrently(len(batch), func(i int) { errs[i] = publish(&batch[i]) })
		return errs
	})
}

// PublishByTopic publishes each topic's messages in a separate, concurrent call, so that a topic
// that fails or hangs affects no other. It returns the errors in the order of messages.
func PublishByTopic(messages []outbox.Message, publish func([]outbox.Message) []error) []error {
	byTopic := map[string][]int{}
	for i := range messages {
		byTopic[messages[i].Topic] = append(byTopic[messages[i].Topic], i)
	}
	groups, errs := slices.Collect(maps.Values(byTopic)), make([]error, len(messages))
	concurrently(len(groups), func(g int) {
		batch := make([]outbox.Message, len(groups[g]))
		for n, i := range groups[g] {
			batch[n] = messages[i]
		}
		for n, err := range publish(batch) {
			errs[groups[g][n]] = err
		}
	})
	return errs
}

func concurrently(n int, do func(i int)) {
	var next atomic.Int64
	var wg sync.WaitGroup
	for range min(publishConcurrency, n) {
		wg.Go(func() {
			for i := next.Add(1); i <= int64(n); i = next.Add(1) {
				do(int(i) - 1)
			}
		})
	}
	wg.Wait()
}
