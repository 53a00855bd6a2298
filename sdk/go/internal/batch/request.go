package batch

import (
	"context"
	"fmt"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"

	"github.com/warifu/warifu/sdk/go/internal/transport"
	"github.com/warifu/warifu/sdk/go/shared/deadline"
)

// linksMax bounds the span links of one batched request. It is OpenTelemetry's default limit.
const linksMax = 128

// sendBatch sends one request and wakes its callers. Their contexts cannot cancel it.
func (b *Batcher[I, R]) sendBatch(parent context.Context, batch []*Call[I, R]) {
	rt, refused := b.cfg.Conn.Begin(b.op, len(batch))
	if refused != nil {
		for _, c := range batch {
			c.Err = new(*refused)
			b.wake(c)
		}
		return
	}
	sentAt := time.Now()
	bounded := deadline.At(parent, sentAt.Add(b.cfg.Conn.TimeoutOf(rt, 0)))
	defer bounded.Cancel()
	replies, requestErr := b.request(bounded, batch)
	var failed []*transport.Failure
	outages := 0
	for i, c := range batch {
		if requestErr != nil {
			c.Err = new(*requestErr)
		} else {
			c.Err, c.Reply, c.SentAt = transport.FromItem(b.op, replies[i].GetError()), replies[i], sentAt
		}
		if c.Err != nil {
			c.Err.Retryable = c.Err.Retryable && !c.lastTry
			failed = append(failed, c.Err)
		}
		if c.Err.Outage() {
			outages++
		}
	}
	if len(failed) == 0 {
		b.observeLatency(time.Since(sentAt))
	}
	if requestErr != nil && requestErr.StreamLost() {
		rt.Left()
	} else {
		b.cfg.Conn.End(parent, rt, outages == len(batch))
	}
	b.cfg.Retrier.Budget.Record(len(batch)-len(failed), failed) // before the callers decide on a retry
	for _, c := range batch {
		b.wake(c)
	}
}

// request returns one reply for each call, or a failure.
func (b *Batcher[I, R]) request(ctx context.Context, batch []*Call[I, R]) (replies []R, failure *transport.Failure) {
	if b.cfg.Tracer != nil {
		var span trace.Span
		ctx, span = b.startSpan(ctx, batch)
		defer func() { b.cfg.EndSpan(span, failure) }()
	}
	replies, err := b.send(ctx, batch)
	if err == nil && len(replies) != len(batch) {
		err = fmt.Errorf("the response has %d results for %d items", len(replies), len(batch))
	}
	if err != nil {
		return nil, transport.FromRPC(b.op, err)
	}
	return replies, nil
}

func (b *Batcher[I, R]) wake(c *Call[I, R]) {
	if c.state.CompareAndSwap(callSent, callDone) {
		c.done <- struct{}{}
	} else if b.OnOrphan != nil {
		b.OnOrphan(c)
	}
}

func (b *Batcher[I, R]) startSpan(ctx context.Context, batch []*Call[I, R]) (context.Context, trace.Span) {
	items := make([]trace.SpanContext, len(batch))
	for i, c := range batch {
		items[i] = c.span
	}
	parent, links := parentAndLinks(items)
	return b.cfg.Tracer.Start(trace.ContextWithSpanContext(ctx, parent), "warifu send "+b.op,
		trace.WithSpanKind(trace.SpanKindClient), trace.WithLinks(links...),
		trace.WithAttributes(attribute.Int("warifu.items", len(items))))
}

// parentAndLinks picks the first sampled span as the parent and links the other sampled ones. If
// none is sampled, it picks an unsampled one, which tells the server not to sample either.
func parentAndLinks(items []trace.SpanContext) (parent trace.SpanContext, links []trace.Link) {
	for _, sc := range items {
		switch {
		case !sc.IsValid():
		case !parent.IsValid() || sc.IsSampled() && !parent.IsSampled():
			parent = sc
		case sc.IsSampled() && len(links) < linksMax:
			links = append(links, trace.Link{SpanContext: sc})
		}
	}
	return parent, links
}
