package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	warifu "github.com/warifu/warifu/sdk/go"
)

// AckRevoked produces the output of a handler that finished after its partition was revoked, unless
// Kafka still has the source record. In that case the record's next owner produces it. The session may
// be closed, so the call uses its own client and no transaction.
func (r *receipt) AckRevoked(ctx context.Context, result *warifu.Stored) error {
	o := r.late
	if o == nil {
		if o = r.outputOf(ctx, result); o == nil {
			return nil
		}
	}
	if r.late == nil && r.session.cause() == nil { // an ordinary rebalance must not open a connection for each handler
		if gone, err := r.isGone(ctx, r.session.client); !gone {
			return err
		}
	}
	client, err := r.session.adminClient()
	if err != nil {
		return err
	}
	defer client.Close()
	if r.late == nil {
		if gone, err := r.isGone(ctx, client); !gone {
			return err
		}
	}
	r.late = o
	return o.produceRest(ctx, client)
}

// produceRest produces one record at a time, so that another call repeats none that Kafka has confirmed.
func (o *output) produceRest(ctx context.Context, client *kgo.Client) error {
	for ; len(o.records) > 0; o.records = o.records[1:] {
		record := *o.records[0].record
		if err := produce(ctx, client, []*kgo.Record{&record})[0]; err != nil {
			o.reject(ctx, err)
			return fmt.Errorf("produce the output of a deleted record: %w", err)
		}
	}
	o.confirm(ctx)
	return nil
}

// isGone reports whether the record's topic was deleted, or its partition has lost it.
func (r *receipt) isGone(ctx context.Context, client *kgo.Client) (bool, error) {
	s := r.session
	log, partitions, err := describeLog(ctx, client, s.topic)
	if errors.Is(err, kerr.UnknownTopicOrPartition) || s.checkTopicID(log.topic) != nil {
		return true, nil //nolint:nilerr // the error is the answer
	}
	at := slices.IndexFunc(partitions, func(p kmsg.MetadataResponseTopicPartition) bool { return p.Partition == r.record.Partition })
	if at < 0 {
		return err == nil, err
	}
	end, err := epochEnd(ctx, client, s.topic, &partitions[at], r.record.LeaderEpoch)
	if err != nil || end.Offset >= 0 && end.Offset <= r.record.Offset {
		return err == nil, err
	}
	starts, err := listOffsets(ctx, client, s.topic, []int32{r.record.Partition}, earliest)
	return starts[r.record.Partition] > r.record.Offset, err
}
