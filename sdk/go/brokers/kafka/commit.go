package kafka

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/warifu/warifu/sdk/go/backoff"
)

const (
	flushInterval = 250 * time.Millisecond
	commitTimeout = 30 * time.Second
	// transactionMax bounds the source records of one transaction.
	transactionMax = 1000
)

// batch is the settled prefix of some partitions.
type batch struct {
	offsets map[string]map[int32]kgo.EpochOffset
	outputs []*kgo.Record
}

// collect takes the settled prefixes. The caller holds mu, or the partitions are revoked.
func collect(partitions []*partition) batch {
	b := batch{offsets: map[string]map[int32]kgo.EpochOffset{}}
	for _, p := range partitions {
		if p.commit == nil {
			continue
		}
		if b.offsets[p.topic] == nil {
			b.offsets[p.topic] = map[int32]kgo.EpochOffset{}
		}
		b.offsets[p.topic][p.id], b.outputs = *p.commit, append(b.outputs, p.outputs...)
		p.commit, p.outputs = nil, nil
	}
	return b
}

func (s *session) collect() batch {
	defer s.fetchable.notify()
	s.mu.Lock()
	defer s.mu.Unlock()
	return collect(slices.Collect(maps.Values(s.mu.partitions)))
}

func (s *session) flushPeriodically(ctx context.Context) error {
	if err := backoff.Sleep(ctx, flushInterval); err != nil {
		return err
	}
	return s.flush(ctx)
}

// flush fails the session on an error: a later commit would skip the lost outputs.
func (s *session) flush(ctx context.Context) error {
	s.flushing.Lock()
	defer s.flushing.Unlock()
	err := s.cause()
	if err == nil {
		err = commit(ctx, s.client, s.collect())
	}
	if err != nil {
		s.fail(err)
		s.revoke(nil)
	}
	return err
}

// commit stores the offsets after the broker has confirmed the outputs and copies.
func commit(ctx context.Context, client *kgo.Client, b batch) error {
	if len(b.offsets) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	if err := produceAll(ctx, client, b.outputs); err != nil {
		return err
	}
	var failure error
	client.CommitOffsetsSync(ctx, b.offsets, func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		if failure = err; err != nil {
			return
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				// In a rebalance, a rejected commit only causes duplicates. Reconnecting would start another.
				if err := kerr.ErrorForCode(p.ErrorCode); !errors.Is(err, kerr.RebalanceInProgress) && !errors.Is(err, kerr.IllegalGeneration) {
					failure = errors.Join(failure, err)
				}
			}
		}
	})
	if failure != nil {
		return fmt.Errorf("commit offsets: %w", failure)
	}
	return nil
}

// transact processes one batch in one transaction. After an abort, the client polls the
// same records again, and their outputs come from the stored results.
func (s *session) transact(ctx context.Context) error {
	n, err := s.buffer(s.client.PollRecords(ctx, transactionMax))
	s.client.AllowRebalance()
	if err != nil || n == 0 {
		return err
	}
	for !s.batchEnded() {
		select {
		case <-s.settled:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return s.endTransaction(ctx)
}

func (s *session) batchEnded() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.mu.partitions {
		if !p.idle() && !s.mu.rebalanced {
			return false
		}
	}
	return true
}

// endTransaction commits every polled offset, so it aborts unless the whole batch settled.
func (s *session) endTransaction(ctx context.Context) error {
	s.flushing.Lock()
	defer s.flushing.Unlock()
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	b := s.collect()
	s.mu.Lock()
	abort := s.mu.rebalanced
	s.mu.Unlock()
	s.revoke(nil)
	s.mu.Lock()
	s.mu.rebalanced = false
	s.mu.Unlock()

	if err := s.transaction.Begin(); err != nil {
		return fmt.Errorf("begin a transaction: %w", err)
	}
	var err error
	if !abort {
		err = produceAll(ctx, s.client, b.outputs)
	}
	_, endErr := s.transaction.End(ctx, kgo.TransactionEndTry(!abort && err == nil))
	return errors.Join(err, endErr)
}

// finish runs before the session closes.
func (s *session) finish(ctx context.Context) error {
	if s.transaction == nil {
		return s.flush(ctx)
	}
	// Let a transaction that is ending finish. The next owner replays an unfinished batch.
	s.flushing.Lock()
	defer s.flushing.Unlock()
	s.fail(errors.New("the session is closed"))
	return nil
}

func produceAll(ctx context.Context, client *kgo.Client, records []*kgo.Record) error {
	for i, err := range produce(ctx, client, records) {
		if err != nil {
			return fmt.Errorf("produce to %s: %w", records[i].Topic, err)
		}
	}
	return nil
}

// produce is ProduceSync, except that it returns when ctx ends. The client cannot cancel
// an idempotent request that it has sent.
func produce(ctx context.Context, client *kgo.Client, records []*kgo.Record) []error {
	results := make([]chan error, len(records))
	for i, r := range records {
		results[i] = make(chan error, 1)
		client.Produce(ctx, r, func(_ *kgo.Record, err error) { results[i] <- err })
	}
	errs := make([]error, len(records))
	for i := range results {
		select {
		case errs[i] = <-results[i]:
		case <-ctx.Done():
			errs[i] = ctx.Err()
		}
	}
	return errs
}
