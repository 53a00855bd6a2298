package jetstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nats.go"
	natsjs "github.com/nats-io/nats.go/jetstream"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

const (
	violationPoll = 100 * time.Millisecond
	probeTimeout  = 3 * time.Second
)

// permitted runs the callback, and cancels its context if NATS reports a permission violation. NATS
// reports one only as an error on the connection, so the denied request itself would hang.
func (b *broker) permitted(ctx context.Context, fn func(context.Context) error) error {
	before := b.js.Conn().LastError()
	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	var violation error
	watcher.Go(func() {
		defer cancel()
		for violation == nil && backoff.Sleep(ctx, violationPoll) == nil {
			violation = b.violationSince(before, ".STREAM.INFO.", ".STREAM.NAMES", ".CONSUMER.LIST.")
		}
	})
	err := fn(ctx)
	cancel()
	watcher.Wait()
	return cmp.Or(violation, err)
}

// violationSince returns the connection's last error if it is a permission violation other than the
// given earlier error. Other code may share the connection, so only violations on this adapter's
// subjects or the given ones count.
func (b *broker) violationSince(before error, subjects ...string) error {
	conn := b.js.Conn()
	err := conn.LastError()
	if !errors.Is(err, nats.ErrPermissionViolation) || errors.Is(err, before) {
		return nil
	}
	own := []string{
		"." + b.cfg.Stream + "." + b.cfg.Consumer, "." + b.cfg.Stream + "-" + b.cfg.Consumer + "-", b.subjects.DeadLetter, b.subjects.Parking,
		`Subscription to "` + cmp.Or(conn.Opts.InboxPrefix, nats.InboxPrefix),
	}
	if !slices.ContainsFunc(append(own, subjects...), func(part string) bool { return strings.Contains(err.Error(), part) }) {
		return nil
	}
	return fmt.Errorf("%w; give the user this permission", err)
}

// probe tests the permission to publish to a subject. Its message deliberately has a wrong
// expected-stream header, so JetStream never stores it.
func (b *broker) probe(ctx context.Context, subject string) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, _ = b.js.Publish(ctx, subject, nil, natsjs.WithExpectStream(b.cfg.Stream)) // callers wrap probe in b.permitted, which reports a violation
}
