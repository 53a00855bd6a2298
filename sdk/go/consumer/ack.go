package consumer

import (
	"context"
	"time"

	"github.com/warifu/warifu/internal/backoff"
	"github.com/warifu/warifu/sdk/go/internal/identity"
)

const (
	// deadlineShareTime is how long acknowledgements share one deadline. A timer for each would cost
	// more than the acknowledgement itself on Kafka and JetStream.
	deadlineShareTime = 100 * time.Millisecond
	// revokedAckPeriod bounds the retries of RevokedReceipt.AckRevoked.
	revokedAckPeriod = 10 * time.Minute
)

type sharedDeadline struct {
	ctx   context.Context //nolint:containedctx // several calls share it
	since time.Time
}

// ackContext returns a context that ends after about brokerTimeout. It is not cancelled earlier,
// because other acknowledgements may still use it.
func (s *subscriber) ackContext(work context.Context) context.Context {
	d := s.acks.Load()
	if d == nil || time.Since(d.since) >= deadlineShareTime {
		d = &sharedDeadline{since: time.Now()}
		d.ctx, _ = s.brokerDeadline.Detach(work, brokerTimeout)
		s.acks.Store(d)
	}
	return d.ctx
}

func (j *job) ack(work context.Context) {
	ctx := identity.NewContext(j.ackContext(work), &j.identity)
	if err := j.Receipt.Ack(ctx, j.result); j.report(ctx, j.log, "acknowledge", err) != nil && j.revoked() {
		j.ackRevoked(work)
	}
}

func (j *job) ackRevoked(work context.Context) {
	receipt, ok := j.Receipt.(RevokedReceipt)
	if !ok || j.result == nil {
		return
	}
	work, cancel := context.WithTimeout(identity.NewContext(work, &j.identity), revokedAckPeriod)
	defer cancel()
	for {
		err := j.call(work, "acknowledge", func(ctx context.Context) error { return receipt.AckRevoked(ctx, j.result) })
		if err == nil {
			return
		}
		if backoff.Sleep(work, pauseDelayMax) != nil {
			j.log().ErrorContext(work, "warifu: the output of a completed event may be missing", "error", err)
			return
		}
	}
}
