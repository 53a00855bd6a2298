package sqs

import (
	"context"
	"io"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// A dead-letter replay processes the messages that were in the dead-letter queue when it started.
// SQS has no overall order, so the replay also receives newer messages. It skips those, and they
// stay invisible until it releases them in Close.

const (
	// replayWait is how long the queue must be empty for a replay to end.
	replayWait = 3 * time.Second
	// newerMax bounds the newer messages that Close releases. Any others reappear after their
	// visibility timeout.
	newerMax = 10_000
)

type replay struct {
	*session
	newer  map[string]*string // receipt handles of the skipped messages, by message ID
	streak int                // consecutive skipped messages
	held   atomic.Int64       // delivered messages that are not yet acknowledged or released
	ended  bool
}

func (b *broker) connectReplay(ctx context.Context) (consumer.Session, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*callTimeout)
	defer cancel()
	url := b.queues.DeadLetter
	if err := b.probeReceipts(ctx, url); err != nil {
		return nil, b.access.Denied(url, err)
	}
	// The replay's start time comes from SQS's clock, rounded down to a second. Wait a second
	// first, or a dead letter sent just now would look newer than the replay and be skipped.
	if err := backoff.Sleep(ctx, time.Second); err != nil {
		return nil, err
	}
	s, err := b.settings(ctx, url)
	if err != nil {
		return nil, err
	}
	return &replay{session: b.newSession(url, s), newer: map[string]*string{}}, nil
}

func (r *replay) Fetch(ctx context.Context, limit int, deliver func(consumer.Delivery)) error {
	if r.ended {
		return io.EOF
	}
	// While a message is in flight, SQS hides the rest of its FIFO group, so an empty response does
	// not mean that the queue is empty.
	hidden := r.held.Load() > 0 && strings.HasSuffix(r.url, fifoSuffix)
	messages, err := r.receive(ctx, min(limit, batchMax), min(r.wait, replayWait))
	if err != nil {
		return err
	}
	for i := range messages {
		m := &messages[i]
		if sent, _ := strconv.ParseInt(m.Attributes["SentTimestamp"], 10, 64); sent >= r.now.UnixMilli() {
			if r.streak++; len(r.newer) < newerMax {
				r.newer[aws.ToString(m.MessageId)] = m.ReceiptHandle
			}
			continue
		}
		r.streak = 0
		r.held.Add(1)
		d := r.delivery(m)
		d.Receipt = countedReceipt{d.Receipt, sync.OnceFunc(func() { r.held.Add(-1) })}
		deliver(d)
	}
	if hidden {
		r.streak = 0
	}
	// Stop when the queue is empty. It may never look empty, because skipped messages reappear
	// after their visibility timeout. So also stop when only skipped messages keep arriving: with
	// 10 distinct ones, after more than 20 in a row.
	r.ended = !hidden && (len(messages) == 0 || r.streak > 2*len(r.newer))
	return nil
}

func (r *replay) Close(ctx context.Context) error {
	for _, handle := range r.newer {
		if ctx.Err() == nil {
			_ = r.receipts.hide(ctx, handle, 0) // on failure, the visibility timeout releases it
		}
	}
	return nil
}

type countedReceipt struct {
	consumer.Receipt
	done func()
}

func (r countedReceipt) Ack(ctx context.Context, result *warifu.Stored) error {
	defer r.done()
	return r.Receipt.Ack(ctx, result)
}

func (r countedReceipt) Release(ctx context.Context) error {
	defer r.done()
	return r.Receipt.Release(ctx)
}
