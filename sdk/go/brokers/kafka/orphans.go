package kafka

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
)

// Output is an orphan if its partition was revoked before it was stored. Normally the partition's next
// owner reads the source record again, and produces the output from the stored result. That cannot
// happen if the record has been deleted, purged or truncated away. The worker therefore keeps its orphans
// until one of its sessions has asked Kafka, and that session adopts those whose record is gone.

// lookupTimeout is short, because the lookup delays a flush.
const lookupTimeout = 5 * time.Second

type orphans struct {
	mu      sync.Mutex
	outputs []*output
}

// add ignores a copy that a Forward call waits for, because that call fails.
func (l *orphans) add(outputs ...*output) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, o := range outputs {
		if o != nil && o.result == nil && o.state < stored {
			o.state, l.outputs = queued, append(l.outputs, o)
		}
	}
}

func (l *orphans) take() (outputs []*output) {
	l.mu.Lock()
	defer l.mu.Unlock()
	outputs, l.outputs = l.outputs, nil
	return outputs
}

func (l *orphans) positions() (positions []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, o := range l.outputs {
		positions = append(positions, o.receipt.position)
	}
	return positions
}

// AckRevoked implements consumer.RevokedReceipt.
func (r *receipt) AckRevoked(ctx context.Context, result *warifu.Stored) {
	r.session.orphans.add(r.outputOf(ctx, result))
}

// adopt schedules the orphans whose record is gone, and forgets those whose record is not.
func (s *session) adopt(ctx context.Context) {
	outputs := s.orphans.take()
	if len(outputs) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	type origin struct {
		partition *partition
		epoch     int32
	}
	known := map[origin]func() (offsetRange, error){}
	var adopted []*output
	for _, o := range outputs {
		r := o.receipt
		at := origin{r.partition, r.record.LeaderEpoch}
		if known[at] == nil {
			known[at] = sync.OnceValues(func() (offsetRange, error) { return r.retained(ctx, s.client) })
		}
		if !o.gone {
			retained, err := known[at]()
			if err != nil {
				s.orphans.add(o) // another session may take it from here on
				continue
			}
			o.gone = r.record.Offset < retained.start || r.record.Offset >= retained.end
		}
		if o.gone {
			adopted = append(adopted, o)
		}
	}
	s.update(func() { s.mu.copies = append(s.mu.copies, adopted...) })
}

type offsetRange struct{ start, end int64 }

// retained returns the offsets at which Kafka still has the records of r's partition and leader epoch.
func (r *receipt) retained(ctx context.Context, client *kgo.Client) (offsetRange, error) {
	s, id := r.session, r.record.Partition
	log, partitions, err := describeLog(ctx, client, s.topic)
	if errors.Is(err, kerr.UnknownTopicOrPartition) || s.checkTopicID(log.topic) != nil {
		return offsetRange{}, nil //nolint:nilerr // a missing topic retains nothing
	}
	at := slices.IndexFunc(partitions, func(p kmsg.MetadataResponseTopicPartition) bool { return p.Partition == id })
	if at < 0 {
		return offsetRange{}, err
	}
	end, err := epochEnd(ctx, client, s.topic, &partitions[at], r.record.LeaderEpoch)
	if err != nil {
		return offsetRange{}, err
	}
	starts, err := listOffsets(ctx, client, s.topic, []int32{id}, earliest)
	return offsetRange{starts[id], end.Offset}, err
}

// Flush implements consumer.Flusher. It uses a session on the parking topic, because the source may be gone.
func (b *broker) Flush(ctx context.Context) error {
	if len(b.orphans.positions()) == 0 {
		return nil
	}
	s, err := b.Connect(ctx, consumer.Subscription{Parked: true})
	if err == nil {
		err = s.Close(ctx)
	}
	if positions := b.orphans.positions(); len(positions) > 0 {
		b.logger().ErrorContext(ctx, "warifu: the output of these records is missing if they have been deleted", "topic", b.topics.Source,
			"records", len(positions), "positions", positions[:min(len(positions), 100)],
			"fix", "take the output of deleted records from their events' stored results")
	}
	return err
}
