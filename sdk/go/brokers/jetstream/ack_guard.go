package jetstream

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	natsjs "github.com/nats-io/nats.go/jetstream"
)

// guardInterval limits the checks, because each is a request to the consumer's leader.
const guardInterval = time.Second

var errConsumerReplaced = errors.New("the consumer was deleted after it delivered the message")

// ackGuard withholds acknowledgements once their consumer has been deleted. An acknowledgement names
// only the consumer and a sequence number, so in a recreated stream it would remove another message.
type ackGuard struct {
	js        natsjs.JetStream
	info      *natsjs.ConsumerInfo
	checking  chan struct{} // a lock, so that concurrent acknowledgements share one check
	checkedAt atomic.Pointer[time.Time]
	replaced  chan struct{} // closed once the consumer is known to be deleted
	replace   func()
}

func newAckGuard(js natsjs.JetStream, info *natsjs.ConsumerInfo) *ackGuard {
	g := &ackGuard{js: js, info: info, checking: make(chan struct{}, 1), replaced: make(chan struct{})}
	g.replace = sync.OnceFunc(func() { close(g.replaced) })
	g.checkedAt.Store(new(time.Now()))
	return g
}

// observe notes an error that shows the consumer's deletion.
func (g *ackGuard) observe(err error) {
	if errors.Is(err, natsjs.ErrConsumerDeleted) || errors.Is(err, natsjs.ErrConsumerNotFound) || errors.Is(err, natsjs.ErrStreamNotFound) {
		g.replace()
	}
}

func (g *ackGuard) isReplaced() bool {
	select {
	case <-g.replaced:
		return true
	default:
		return false
	}
}

func (g *ackGuard) due() bool {
	return !g.isReplaced() && time.Since(*g.checkedAt.Load()) >= guardInterval
}

func (g *ackGuard) allow(ctx context.Context) (err error) {
	if g.due() {
		err = g.check(ctx)
	}
	if g.isReplaced() {
		return errConsumerReplaced
	}
	return err
}

func (g *ackGuard) check(ctx context.Context) error {
	select {
	case g.checking <- struct{}{}:
		defer func() { <-g.checking }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if !g.due() {
		return nil
	}
	current, err := g.js.Consumer(ctx, g.info.Stream, g.info.Name)
	if g.observe(err); err != nil {
		return err
	}
	if !current.CachedInfo().Created.Equal(g.info.Created) {
		g.replace()
	}
	g.checkedAt.Store(new(time.Now()))
	return nil
}
