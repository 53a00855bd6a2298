package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// fetchMaxWait is short, because a resumed partition waits for the open fetch to end.
const fetchMaxWait = 500 * time.Millisecond

// session polls in the background, so that waiting handlers never block a rebalance.
type session struct {
	*broker
	parked      bool
	client      *kgo.Client
	transaction *kgo.GroupTransactSession // nil without a TransactionalID

	fail       context.CancelCauseFunc // ends the background work
	failed     <-chan struct{}
	cause      func() error
	background sync.WaitGroup
	fetchable  signal
	settled    signal
	flushing   sync.Mutex // keeps commits in order

	mu struct {
		sync.Mutex
		partitions map[topicPartition]*partition
		rebalanced bool // since the last transaction
	}
}

type signal chan struct{}

func (s signal) notify() {
	select {
	case s <- struct{}{}:
	default:
	}
}

func (b *broker) Connect(ctx context.Context, sub consumer.Subscription) (consumer.Session, error) {
	ctx, fail := context.WithCancelCause(context.WithoutCancel(ctx))
	s := &session{
		broker: b, parked: sub.Parked, fail: fail, failed: ctx.Done(), cause: func() error { return context.Cause(ctx) },
		fetchable: make(signal, 1), settled: make(signal, 1),
	}
	s.mu.partitions = map[topicPartition]*partition{}
	if err := s.open(sub); err != nil {
		fail(err)
		return nil, consumer.ConfigError("kafka: %w", err)
	}
	loops := []func(context.Context) error{s.poll, s.flushPeriodically}
	if s.transaction != nil {
		loops = []func(context.Context) error{s.transact}
	}
	for _, step := range loops {
		s.background.Go(func() {
			for ctx.Err() == nil {
				if err := step(ctx); err != nil {
					fail(err)
				}
			}
			s.revoke(nil)
		})
	}
	return s, nil
}

func (s *session) open(sub consumer.Subscription) (err error) {
	suffix := ""
	opts := append([]kgo.Opt{kgo.FetchMaxWait(fetchMaxWait)}, s.opts...)
	if sub.Parked {
		suffix = ".parked"
		start := kgo.NewOffset().AtStart()
		opts = append(opts, kgo.ConsumeStartOffset(start), kgo.ConsumeResetOffset(start))
	}
	opts = append(opts,
		kgo.ConsumerGroup(s.cfg.Group+suffix), kgo.ConsumeTopics(s.topics.From(sub)),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsRevoked(s.onRevoked), kgo.OnPartitionsLost(s.onLost))
	if s.cfg.TransactionalID == "" {
		s.client, err = kgo.NewClient(opts...)
		return err
	}
	if s.transaction, err = kgo.NewGroupTransactSession(append(opts, kgo.TransactionalID(s.cfg.TransactionalID+suffix))...); err == nil {
		s.client = s.transaction.Client()
	}
	return err
}

func (s *session) poll(ctx context.Context) error {
	defer s.client.AllowRebalance()
	_, err := s.buffer(s.client.PollFetches(ctx))
	return err
}

// buffer queues polled records for Fetch and returns their number.
func (s *session) buffer(fetches kgo.Fetches) (n int, err error) {
	defer s.fetchable.notify()
	s.mu.Lock()
	defer s.mu.Unlock()
	fetches.EachPartition(func(f kgo.FetchTopicPartition) {
		if f.Err != nil {
			err = errors.Join(err, fmt.Errorf("fetch %s/%d: %w", f.Topic, f.Partition, f.Err))
		}
		if len(f.Records) == 0 {
			return
		}
		tp := topicPartition{f.Topic, f.Partition}
		p := s.mu.partitions[tp]
		if p == nil {
			p = &partition{topicPartition: tp, revoked: make(chan struct{})}
			s.mu.partitions[tp] = p
		}
		n += len(f.Records)
		if p.buffered = append(p.buffered, f.Records...); len(p.buffered) >= bufferMax && !p.paused {
			p.paused = true
			s.client.PauseFetchPartitions(tp.asMap())
		}
	})
	return n, err
}

func (s *session) Fetch(ctx context.Context, limit int, deliver func(consumer.Delivery)) error {
	for s.cause() == nil {
		if deliveries := s.take(limit); len(deliveries) > 0 {
			for _, d := range deliveries {
				deliver(d)
			}
			return nil
		}
		select {
		case <-s.fetchable:
		case <-s.failed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return s.cause()
}

// take visits the partitions in turn, so that one backlog does not starve the others.
func (s *session) take(limit int) (deliveries []consumer.Delivery) {
	window := uncommittedMax
	if s.cfg.OrderByPartition {
		window = 1
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for more := true; more; {
		more = false
		for _, p := range s.mu.partitions {
			if len(deliveries) == limit {
				return deliveries
			}
			if record, slot := p.next(window); record != nil {
				deliveries, more = append(deliveries, s.delivery(p, record, slot)), true
			}
			if len(p.buffered) <= bufferMax/2 {
				s.resume(p)
			}
		}
	}
	return deliveries
}

func (s *session) resume(p *partition) {
	if p.paused {
		p.paused = false
		s.client.ResumeFetchPartitions(p.asMap())
	}
}

func (s *session) onRevoked(ctx context.Context, client *kgo.Client, partitions map[string][]int32) {
	if s.cfg.TransactionalID != "" || len(partitions) == 0 {
		s.onLost(ctx, client, partitions)
		return
	}
	// A flush that is under way must end before the new owner starts.
	s.flushing.Lock()
	defer s.flushing.Unlock()
	settled := collect(s.revoke(partitions))
	if s.cause() != nil {
		return // see flush
	}
	if err := commit(ctx, client, settled); err != nil {
		s.fail(err)
	}
}

func (s *session) onLost(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
	if len(partitions) == 0 {
		return
	}
	if s.cfg.TransactionalID != "" {
		partitions = nil // the client aborts the batch and rewinds every partition
	}
	s.revoke(partitions)
}

// revoke stops work on the partitions and forgets them; nil means all.
func (s *session) revoke(partitions map[string][]int32) (revoked []*partition) {
	defer s.settled.notify()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.rebalanced = true
	for tp, p := range s.mu.partitions {
		if partitions == nil || slices.Contains(partitions[tp.topic], tp.id) {
			close(p.revoked)
			s.resume(p) // a pause would outlast the assignment
			delete(s.mu.partitions, tp)
			revoked = append(revoked, p)
		}
	}
	return revoked
}

// Close commits what has settled and leaves the group.
func (s *session) Close(ctx context.Context) (err error) {
	if s.cause() == nil {
		err = s.finish(ctx)
	}
	s.fail(errors.New("the session is closed"))
	s.background.Wait()
	s.client.AllowRebalance()
	_ = s.client.LeaveGroupContext(ctx) // bounds Close; the group times the member out otherwise
	s.client.Close()
	return err
}
