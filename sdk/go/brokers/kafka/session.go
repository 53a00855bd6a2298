package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/warifu/warifu/sdk/go/consumer"
)

// fetchMaxWait is how long the broker may hold an empty fetch. It is short because a partition that
// is unpaused gets no records until the current fetch ends.
const fetchMaxWait = 500 * time.Millisecond

// metadataMaxAge is how long a new partition can go unnoticed. The client's default is 5 minutes.
const metadataMaxAge = 10 * time.Second

var errClosed = errors.New("the session is closed")

// session consumes one topic as a member of a consumer group. It polls in the background, so that
// waiting handlers never block a rebalance. It also flushes in the background: it produces queued
// outgoing records, and commits the offsets of the consumed records that are finished.
type session struct {
	*broker
	topic, group, transactionalID string
	maxInFlight                   int

	log       logID
	recreated bool // the topic is not the one that this worker first read

	client *kgo.Client
	opened chan struct{} // closed once client is set
	replay *replay       // nil unless the session replays the dead-letter topic

	taken []takenRecord // Fetch's buffer

	cancel     context.CancelCauseFunc // ends the background work
	failed     <-chan struct{}
	cause      func() error
	background sync.WaitGroup
	fetchable  signal
	flushable  signal

	flushing sync.Mutex // keeps commits in order, and guards the next two fields
	writer   writer
	writable map[string]topicState

	mu struct {
		sync.Mutex
		partitions map[int32]*partition
		copies     []*output // copies and adopted orphans, which are produced independently of an offset commit
		forwarding bool      // a record to be parked or dead-lettered may be waiting for earlier records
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
	sessionCtx, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	s := &session{
		broker: b, topic: b.topics.From(sub), maxInFlight: sub.MaxInFlight, cancel: cancel, failed: sessionCtx.Done(), cause: func() error { return context.Cause(sessionCtx) },
		opened: make(chan struct{}), fetchable: make(signal, 1), flushable: make(signal, 1), writable: map[string]topicState{},
	}
	s.mu.partitions = map[int32]*partition{}
	suffix := map[string]string{b.topics.Parking: parkedSuffix, b.topics.DeadLetter: deadSuffix}[s.topic]
	if s.group = b.cfg.Group + suffix; b.cfg.TransactionalID != "" {
		s.transactionalID = b.cfg.TransactionalID + suffix
	}
	if err := s.open(ctx, sessionCtx); err != nil {
		if s.fail(err); s.client != nil {
			_ = s.Close(ctx) // the session has nothing to commit yet
		}
		return nil, s.cause()
	}
	loops := []func(context.Context) error{s.poll, s.flushWhenDue}
	if s.replay != nil {
		loops = append(loops, s.watchReplay)
	} else if sub.Parked {
		loops = append(loops, s.backUpReplay)
	}
	for _, step := range loops {
		s.background.Go(func() {
			for sessionCtx.Err() == nil {
				if err := step(sessionCtx); err != nil {
					s.fail(err)
				}
			}
			s.flushing.Lock() // only a finished flush shows which output is an orphan
			defer s.flushing.Unlock()
			s.revoke(func(int32) bool { return true })
		})
	}
	return s, nil
}

func (s *session) open(ctx, sessionCtx context.Context) error {
	admin, err := s.adminClient()
	if err != nil {
		return err
	}
	defer admin.Close()
	if s.topic == s.topics.DeadLetter {
		if s.replay, err = s.newReplay(ctx, admin); err != nil {
			return err
		}
	}
	if s.log, _, err = describeLog(ctx, admin, s.topic); err != nil {
		return err
	}
	s.recreated, s.writer.uncompressed = s.noteLog(s.topic, s.log), s.uncompressed.Load()
	minAge, _ := admin.OptValue(kgo.MetadataMinAge).(time.Duration) // the client rejects a lower maximum
	defaults := []kgo.Opt{kgo.FetchMaxWait(fetchMaxWait), kgo.MetadataMaxAge(max(metadataMaxAge, minAge))}
	opts := slices.Concat(defaults, s.opts, s.writer.options(admin), s.groupOptions(sessionCtx, admin), []kgo.Opt{
		// Keep transaction markers (control records) so that their offsets are committed too.
		// Otherwise the group's lag would never reach 0.
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords(), requestVersions(admin),
	})
	if s.transactionalID != "" {
		opts = append(opts, kgo.TransactionalID(s.transactionalID))
	}
	if s.client, err = kgo.NewClient(opts...); err != nil {
		return consumer.ConfigError("kafka: %w", err)
	}
	s.writer.client = s.client
	close(s.opened)
	if s.transactionalID != "" {
		_, _, err = s.client.ProducerID(ctx) // aborts any transaction left open under this ID, which would block readers
	}
	return err
}

// fail ends the session. Only the first error is kept.
func (s *session) fail(err error) {
	switch {
	case errors.Is(err, consumer.ErrConfig):
	case errors.Is(err, kerr.GroupAuthorizationFailed):
		err = groupDenied(s.group, err)
	case errors.Is(err, kerr.TransactionalIDAuthorizationFailed):
		err = consumer.ConfigError("access to transactional ID %q is denied; grant WRITE on it with kafka-acls.sh: %w", s.transactionalID, err)
	case errors.Is(err, kerr.InconsistentGroupProtocol):
		err = fmt.Errorf("the members of group %q use another assignor; upgrade its TypeScript workers, or set kgo.Balancers: %w", s.group, err)
	case errors.Is(err, kerr.UnsupportedForMessageFormat), errors.Is(err, kerr.UnsupportedCompressionType):
		if !s.uncompressed.Swap(true) {
			err = fmt.Errorf("the broker may not support compression, so the adapter turns it off: %w", err)
		}
	case errors.Is(err, io.EOF): // a bare io.EOF from Fetch would mean that a dead-letter replay is complete
		err = fmt.Errorf("connection closed: %w", err)
	}
	s.cancel(err)
}

func groupDenied(group string, err error) error {
	return consumer.ConfigError("access to group %q is denied; grant READ on it with kafka-acls.sh: %w", group, err)
}

// poll buffers records for Fetch.
func (s *session) poll(ctx context.Context) (err error) {
	defer s.client.AllowRebalance()
	fetches := s.client.PollFetches(ctx)
	for _, f := range fetches.Errors() {
		if loss, ok := errors.AsType[*kgo.ErrDataLoss](f.Err); ok {
			return s.recoverFromLoss(ctx, loss)
		}
	}
	if fetches.EachTopic(func(t kgo.FetchTopic) { err = cmp.Or(err, s.checkTopicID(t.TopicID)) }); err != nil {
		return err
	}
	defer s.fetchable.notify()
	s.mu.Lock()
	defer s.mu.Unlock()
	fetches.EachPartition(func(f kgo.FetchTopicPartition) {
		switch p := s.mu.partitions[f.Partition]; {
		case f.Err != nil:
			err = errors.Join(err, fmt.Errorf("fetch %s: %w", s.topic, f.Err))
		case p != nil:
			if err = errors.Join(err, p.add(f.Records)); p.rewound {
				p.rewound = false
				s.logger().WarnContext(ctx, "warifu: a partition has lost records that the group had read", "topic", s.topic, "partition", p.id)
			}
			s.setPaused(p, p.paused || p.bufferedBytes >= bufferBytesMax || p.fetched >= p.end)
		case len(f.Records) > 0:
			err = errors.Join(err, fmt.Errorf("fetch %s/%d: %w", s.topic, f.Partition, errRevoked))
		}
	})
	return err
}

func (s *session) Fetch(ctx context.Context, limit int, deliver func(consumer.Delivery)) error {
	for s.cause() == nil {
		if s.taken = s.take(s.taken[:0], limit); len(s.taken) > 0 {
			for _, t := range s.taken { // outside the lock, which acknowledgements need
				deliver(s.delivery(t.partition, t.record, t.slot))
			}
			clear(s.taken)
			return nil
		}
		if s.replay != nil && s.replayEnded() {
			return io.EOF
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

type takenRecord struct {
	partition *partition
	record    *kgo.Record
	slot      *slot
}

// take appends buffered records up to the limit. It takes one from each partition in turn, so that
// a partition with a backlog does not starve the others.
func (s *session) take(taken []takenRecord, limit int) []takenRecord {
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	unsettledLimit := s.unsettledLimit()
	for more := true; more; {
		more = false
		for _, p := range s.mu.partitions {
			if len(taken) == limit {
				return taken
			}
			if record, slot := p.next(unsettledLimit, now); record != nil {
				taken, more = append(taken, takenRecord{p, record, slot}), true
			}
			if p.bufferedBytes <= bufferBytesMax/2 && p.fetched < p.end {
				s.setPaused(p, false)
			}
		}
	}
	return taken
}

// unsettledLimit applies to each partition. s.mu must be held.
func (s *session) unsettledLimit() int {
	if s.cfg.OrderByPartition {
		return 1
	}
	var records, bytes int
	for _, p := range s.mu.partitions {
		records, bytes = records+p.unsettled, bytes+p.unsettledBytes
	}
	if records >= unsettledMax+s.maxInFlight || bytes >= unsettledBytesMax {
		return s.maxInFlight
	}
	return math.MaxInt
}

func (s *session) setPaused(p *partition, paused bool) {
	if p.paused == paused {
		return
	}
	if p.paused = paused; paused {
		s.client.PauseFetchPartitions(map[string][]int32{s.topic: {p.id}})
	} else {
		s.client.ResumeFetchPartitions(map[string][]int32{s.topic: {p.id}})
	}
}

// Close commits the finished records and leaves the group.
func (s *session) Close(ctx context.Context) (err error) {
	defer context.AfterFunc(ctx, func() { s.fail(ctx.Err()) })() // interrupts a flush in the background
	if s.replay != nil {
		err = s.finishReplay(ctx)
	}
	s.flushing.Lock()
	if s.cause() == nil {
		err = cmp.Or(err, s.flush(ctx))
	}
	s.fail(errClosed)
	s.flushing.Unlock()
	s.background.Wait()
	s.update(func() { // for the next session
		s.orphans.add(s.mu.copies...)
		s.mu.copies = nil
	})
	s.client.AllowRebalance()
	_ = s.client.LeaveGroupContext(ctx) // unlike client.Close, this honours ctx; on failure, the membership times out
	s.client.Close()
	return err
}
