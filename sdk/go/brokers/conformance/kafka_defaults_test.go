package conformance

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/brokers/kafka"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// defaultWorker is a worker without a Skip filter for tombstones (records without a value), and
// without the client options that speed up the other tests.
type defaultWorker struct {
	*queue
	t       *testing.T
	handled atomic.Int64
}

func (w *defaultWorker) start() {
	runInBackground(w.t, must(consumer.New(consumer.Config{
		Name: w.name, Broker: kafka.New(kafka.Config{Topic: w.name, Group: w.Group}, kgo.SeedBrokers(w.URL)), ID: consumer.JSONField("/id"),
		Handler: consumer.Service(newClient(w.t), func(context.Context, *consumer.Message, warifu.Grant) (warifu.Completion, error) {
			w.handled.Add(1)
			return warifu.Completion{}, nil
		}),
		Logger: slog.New(slog.DiscardHandler),
	}))(w.t).Run)
}

// produce uses a new client, which has no cached metadata.
func (w *defaultWorker) produce(partition int32, values ...[]byte) {
	var records []*kgo.Record
	for _, value := range values {
		records = append(records, &kgo.Record{Topic: w.name, Partition: partition, Key: []byte("k"), Value: value})
	}
	check(w.t, kafkaClient(w.t, w.URL, kgo.RecordPartitioner(kgo.ManualPartitioner())).ProduceSync(w.t.Context(), records...).FirstErr())
}

func TestKafkaTombstonesDoNotStopAWorker(t *testing.T) {
	t.Parallel()
	w := &defaultWorker{t: t, queue: newQueue(t, target{adapter: "kafka"}, queueOptions{})}
	w.produce(0, append(make([][]byte, 150), []byte(`{"id":"a"}`))...)
	w.start()
	poll.Eventually(t, "the event behind the tombstones", func() bool { return w.handled.Load() == 1 })
}

func TestKafkaFindsNewPartitionsByDefault(t *testing.T) {
	t.Parallel()
	w := &defaultWorker{t: t, queue: newQueue(t, target{adapter: "kafka"}, queueOptions{})}
	w.produce(0, []byte(`{"id":"a"}`))
	w.start()
	poll.Eventually(t, "the first event", func() bool { return w.handled.Load() == 1 })
	const partitions = 20
	growTopic(t, w.URL, w.name, partitions)
	w.produce(partitions-1, []byte(`{"id":"b"}`))
	poll.Eventually(t, "the event in the new partition", func() bool { return w.handled.Load() == 2 })
}
