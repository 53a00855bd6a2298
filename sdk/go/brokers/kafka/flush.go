package kafka

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

const (
	flushInterval = 250 * time.Millisecond
	// flushLinger is a wait before each flush, so that concurrent handlers can share a commit.
	flushLinger  = 10 * time.Millisecond
	flushTimeout = 30 * time.Second
)

// batch holds the offsets and outputs of one commit. An output is the set of Kafka records that
// must still be produced for a delivered message: either its handler's records, or a copy of the
// message for the parking or dead-letter topic.
type batch struct {
	progress []progress
	outputs  []*output
}

type progress struct {
	partition *partition
	commit
}

// topicState caches whether a topic can be written. A nil error means that it can.
type topicState struct {
	err       error
	checkedAt time.Time
}

func (s *session) flushWhenDue(ctx context.Context) error {
	select {
	case <-s.flushable:
	case <-time.After(flushInterval):
	case <-ctx.Done():
	}
	if err := backoff.Sleep(ctx, flushLinger); err != nil {
		return err
	}
	s.flushing.Lock()
	defer s.flushing.Unlock()
	return s.flush(ctx)
}

// flush produces the pending outputs and commits the offsets. The caller holds s.flushing. An error
// ends the session, because it is then unknown what Kafka has stored.
func (s *session) flush(ctx context.Context) error {
	if err := s.cause(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	s.adopt(ctx)
	err := s.admit(ctx)
	// The loop repeats only after Kafka rejects an output. It terminates because each rejection
	// removes or shrinks that output.
	for again := true; again && err == nil; {
		again, err = s.store(ctx, s.plan())
	}
	if err != nil {
		s.fail(err)
	}
	return err
}

// update runs the callback and then removes the finished outputs, holding s.mu throughout. The
// callback may wake a goroutine that waits for an output, and that goroutine must not find the
// output still listed.
func (s *session) update(change func()) {
	defer s.fetchable.notify()
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	s.mu.copies = slices.DeleteFunc(s.mu.copies, func(o *output) bool { return o.state >= stored })
	for _, p := range s.mu.partitions {
		p.compact()
	}
}

func (s *session) pending() []*output {
	s.mu.Lock()
	defer s.mu.Unlock()
	outputs := slices.Clone(s.mu.copies)
	for _, p := range s.mu.partitions {
		for _, slot := range p.slots {
			if slot.output != nil {
				outputs = append(outputs, slot.output)
			}
		}
	}
	s.mu.forwarding = slices.ContainsFunc(outputs, func(o *output) bool { return o.result != nil })
	return outputs
}

// admit selects the outputs to produce in this flush, except those with an unwritable topic.
func (s *session) admit(ctx context.Context) error {
	outputs := slices.DeleteFunc(s.pending(), func(o *output) bool { return time.Now().Before(o.retryAt) })
	if err := s.checkTopics(ctx, outputs); err != nil {
		return err
	}
	s.update(func() {
		for _, o := range outputs {
			o.state = due
			for _, r := range o.records {
				if err := s.writable[r.record.Topic].err; err != nil {
					o.reject(ctx, err)
					break
				}
			}
		}
	})
	return nil
}

// checkTopics checks in advance that the outputs' topics are writable, because a failed produce
// request is slow and aborts the transaction.
func (s *session) checkTopics(ctx context.Context, outputs []*output) error {
	maps.DeleteFunc(s.writable, func(_ string, t topicState) bool { return t.err != nil && time.Since(t.checkedAt) > retryRejectedAfter })
	unknown := map[string]*output{}
	for _, o := range slices.Backward(outputs) {
		for _, r := range o.records {
			if _, known := s.writable[r.record.Topic]; !known {
				unknown[r.record.Topic] = o
			}
		}
	}
	if len(unknown) == 0 {
		return nil
	}
	create, _ := s.client.OptValue(kgo.AllowAutoTopicCreation).(bool)
	topics, err := describeTopics(ctx, s.client, create, slices.Collect(maps.Keys(unknown))...)
	if err != nil {
		return err
	}
	for name, o := range unknown {
		s.setWritable(ctx, name, o, topics.check(name, kmsg.ACLOperationWrite))
	}
	return nil
}

func (s *session) setWritable(ctx context.Context, topic string, first *output, err error) {
	if err != nil && !rejectsRecord(err) && first.result == nil && s.writable[topic].err == nil {
		first.log().ErrorContext(ctx, "warifu: output waits until its topic is writable", "error", err)
	}
	s.writable[topic] = topicState{err, time.Now()}
}

func (s *session) plan() (b batch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	overdue := time.Now().Add(-overtakeAfter)
	switch {
	case s.prefixOnly.Load():
		overdue = time.Time{}
	case s.replay != nil: // a dead-letter replay checkpoints finished messages without waiting for earlier ones, so that an interruption loses no progress
		overdue = time.Now()
	}
	b.outputs = slices.DeleteFunc(slices.Clone(s.mu.copies), func(o *output) bool { return o.state != due })
	for _, p := range s.mu.partitions {
		if c, outputs := p.plan(overdue); !c.equal(p.committed) {
			b.progress, b.outputs = append(b.progress, progress{p, commit{c, p.epoch}}), append(b.outputs, outputs...)
		}
	}
	return b
}

// store commits a batch, unless Kafka rejects some of its records or the group is rebalancing.
func (s *session) store(ctx context.Context, b batch) (rejected bool, err error) {
	var records []*outgoing
	for _, o := range b.outputs {
		records = append(records, o.records...)
	}
	inTransaction := s.transactionalID != "" && len(records) > 0
	work := func() error {
		if err := s.writer.write(ctx, records); err != nil {
			return err
		}
		if s.update(func() { rejected = s.review(ctx, b.outputs) }); rejected {
			return errNotCommitted
		}
		return s.commit(ctx, b.progress, inTransaction)
	}
	if inTransaction {
		err = s.transact(ctx, work)
	} else {
		err = work()
	}
	if errors.Is(err, errNotCommitted) {
		return rejected, nil
	} else if err != nil {
		return false, err
	}
	s.update(func() {
		for _, p := range b.progress {
			p.partition.committed = p.checkpoint
		}
		for _, o := range b.outputs {
			if inTransaction {
				o.confirm(ctx)
			}
		}
	})
	return false, nil
}

// review applies the broker's responses to the outputs, and reports whether it rejected any.
func (s *session) review(ctx context.Context, outputs []*output) (rejected bool) {
	for _, o := range outputs {
		i := slices.IndexFunc(o.records, func(r *outgoing) bool { return r.err != nil })
		if i < 0 {
			if s.transactionalID == "" {
				o.confirm(ctx)
			}
			continue
		}
		topic := o.records[i].record.Topic
		err := fmt.Errorf("topic %q: %w", topic, o.records[i].err)
		if rejectsTopic(err) {
			s.setWritable(ctx, topic, o, err)
		}
		o.reject(ctx, err)
		rejected = true
	}
	return rejected
}
