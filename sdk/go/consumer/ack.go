package consumer

import (
	"context"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/identity"
)

// deadlineShareTime is how long acknowledgements share one deadline. A timer for each would cost
// more than the acknowledgement itself on Kafka and JetStream.
const deadlineShareTime = 100 * time.Millisecond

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
	_ = j.report(ctx, j.log, "acknowledge", j.Receipt.Ack(ctx, j.result))
}

func (j *job) ackRevoked(work context.Context, settled bool) {
	result := j.applied
	if settled {
		result = j.result // nil if a copy has taken the message's place
	}
	if receipt, ok := j.Receipt.(RevokedReceipt); ok && result != nil {
		receipt.AckRevoked(identity.NewContext(work, &j.identity), result)
	}
}
