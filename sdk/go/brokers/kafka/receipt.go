package kafka

import (
	"context"
	"maps"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/internal/identity"
)

// headerOrigin is "topic/partition/offset" of the record that a copy was made from.
const headerOrigin = "warifu-origin"

// originKey finds a record's origin in its Context.
type originKey struct{}

type receipt struct {
	session   *session
	partition *partition
	slot      *slot
	record    *kgo.Record
	origin    string
}

func (s *session) delivery(p *partition, record *kgo.Record, slot *slot) consumer.Delivery {
	m := consumer.Message{Topic: record.Topic, Key: string(record.Key), Headers: make(map[string]string, len(record.Headers)), Body: record.Value, Raw: record}
	for _, h := range record.Headers {
		m.Headers[h.Key] = string(h.Value)
	}
	origin := m.Headers[headerOrigin]
	if !s.parked || origin == "" {
		origin = p.String() + "/" + strconv.FormatInt(record.Offset, 10)
	}
	record.Context = context.WithValue(context.Background(), originKey{}, origin)
	return consumer.Delivery{Message: m, OrderKey: m.Key, Revoked: p.revoked, Receipt: &receipt{s, p, slot, record, origin}}
}

func (*receipt) KeepAlive(context.Context) error { return nil }

func (*receipt) Release(context.Context) error { return nil } // the offset stays uncommitted

// Forward queues the copy. The offset is committed only after the copy is confirmed.
func (r *receipt) Forward(_ context.Context, to consumer.Destination, extra map[string]string) error {
	r.slot.outputs = []*kgo.Record{r.copyTo(to, extra)}
	return nil
}

func (r *receipt) copyTo(to consumer.Destination, extra map[string]string) *kgo.Record {
	extra = maps.Clone(extra)
	extra[headerOrigin] = r.origin
	headers := slices.DeleteFunc(slices.Clone(r.record.Headers), func(h kgo.RecordHeader) bool {
		_, replaced := extra[h.Key]
		return replaced
	})
	return &kgo.Record{Topic: r.session.topics.To(to), Key: r.record.Key, Value: r.record.Value, Headers: append(headers, recordHeaders(extra)...)}
}

func (r *receipt) Ack(ctx context.Context, result *warifu.Stored) error {
	if result != nil {
		var err error
		if r.slot.outputs, err = outputs(result, r.origin); err != nil {
			r.slot.outputs = []*kgo.Record{r.copyTo(consumer.DeadLetter, map[string]string{
				consumer.HeaderReason: string(ReasonOutputLost), consumer.HeaderError: err.Error(), consumer.HeaderTopic: r.session.topics.Source,
				consumer.HeaderIdentity: identity.FromContext(ctx).Encode(),
			})}
		}
	}
	s := r.session
	s.mu.Lock()
	if s.mu.partitions[r.partition.topicPartition] == r.partition {
		r.partition.settle(r.slot)
	}
	s.mu.Unlock()
	s.fetchable.notify()
	s.settled.notify()
	return nil
}

func recordHeaders(values map[string]string) (headers []kgo.RecordHeader) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		headers = append(headers, kgo.RecordHeader{Key: name, Value: []byte(values[name])})
	}
	return headers
}
