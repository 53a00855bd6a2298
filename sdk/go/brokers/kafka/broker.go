// Package kafka connects package consumer and the outbox to Apache Kafka through
// franz-go. It reads committed records, and commits each partition's offset only up to
// the first unfinished record. Message.Raw is a *kgo.Record.
//
// The adapter stops fetching a partition when 2 MiB of it are buffered. A fetch adds up to 1 MiB per
// partition before decompression, so a topic that compresses well needs more memory.
package kafka

import (
	"cmp"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/internal/adapter"
)

// Config names the topic and the consumer group.
type Config struct {
	Topic, Group string
	// DeadLetter and Parking are topics that must exist. They default to "TOPIC.GROUP.dead" and
	// "TOPIC.GROUP.parked". The adapter reads them with two extra consumer groups, "GROUP.dead"
	// (only during a dead-letter replay) and "GROUP.parked".
	DeadLetter, Parking string
	// OrderByPartition runs a partition's records one at a time. By default only
	// records with the same key do. A batch then has one record of each partition. For
	// larger inbox batches, let consumer.Config.OrderKey return the partition instead.
	OrderByPartition bool
	// TransactionalID, if set, makes the adapter use Kafka transactions to commit offsets, parked
	// and dead-lettered records, and [Output] records atomically. Each running worker needs a
	// different ID.
	TransactionalID string
	// Logger reports [Output] records that cannot be produced. Default: slog.Default().
	Logger *slog.Logger
}

// New returns the adapter for a topic. opts are the client's connection options, such
// as kgo.SeedBrokers. The adapter sets the group, topic, isolation level, commit mode,
// producer batching, rebalance callbacks and the offset to resume at after a loss of records.
// It turns its own compression off if the broker rejects it, as Azure Event Hubs does.
// It looks for new partitions every 10 s, unless opts set kgo.MetadataMaxAge.
//
// Only a group without offsets starts at kgo.ConsumeStartOffset or kgo.ConsumeResetOffset. After a
// topic is recreated or truncated, the adapter ignores them, because they could skip records. Keep the
// default, the earliest record, if a topic can be recreated while no worker runs: Kafka deletes the
// offsets with the topic.
func New(cfg Config, opts ...kgo.Opt) consumer.Broker {
	prefix := cfg.Topic + "." + cfg.Group
	return &broker{cfg: cfg, opts: slices.Clone(opts), topics: adapter.Names{
		Source: cfg.Topic, DeadLetter: cmp.Or(cfg.DeadLetter, prefix+".dead"), Parking: cmp.Or(cfg.Parking, prefix+".parked"),
	}}
}

// IsTombstone reports whether m is a Kafka record with a null value. An empty value is
// not a tombstone. Use it as consumer.Config.Skip.
func IsTombstone(m *consumer.Message) bool {
	record, ok := m.Raw.(*kgo.Record)
	return ok && record.Value == nil
}

type broker struct {
	cfg    Config
	opts   []kgo.Opt
	topics adapter.Names
	// A commit holds the offset of the first unfinished record, and its metadata can list the
	// finished records beyond that offset. prefixOnly is set once Kafka has rejected the metadata
	// as too large. Commits then omit the list.
	prefixOnly atomic.Bool
	// uncompressed is set once the broker has rejected compression, as Azure Event Hubs does.
	uncompressed atomic.Bool
	orphans      orphans
	firstLogs    sync.Map // each topic's logID when this worker first read it
}

func (b *broker) logger() *slog.Logger { return cmp.Or(b.cfg.Logger, slog.Default()) }

// adminClient returns a client that does not consume. It still sets the group, because some of the
// user's options may be invalid without one.
func (b *broker) adminClient() (*kgo.Client, error) {
	client, err := kgo.NewClient(slices.Concat(b.opts, []kgo.Opt{kgo.ConsumerGroup(b.cfg.Group), kgo.DisableClientMetrics()})...)
	if err != nil {
		return nil, consumer.ConfigError("kafka: %w", err)
	}
	return client, nil
}
