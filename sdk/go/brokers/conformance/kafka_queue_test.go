package conformance

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/warifu/warifu/sdk/go/brokers/kafka"
)

// queuePartitions is the partition count of a new queue's topics.
const queuePartitions = 3

func kafkaOptions(address string, timeout time.Duration) []kgo.Opt {
	return []kgo.Opt{
		kgo.SeedBrokers(strings.Split(address, ",")...), kgo.SessionTimeout(2 * timeout), kgo.HeartbeatInterval(300 * time.Millisecond),
		kgo.MetadataMinAge(250 * time.Millisecond), kgo.MetadataMaxAge(2 * time.Second),
	}
}

// createKafka creates q's source, parking and dead-letter topics, and sets its publisher and its
// counters. The parking topic holds messages that a worker has set aside to retry later.
func createKafka(t testing.TB, q *queue) {
	t.Helper()
	client := kafkaClient(t, q.URL)
	admin := kadm.NewClient(client)
	q.Group = cmp.Or(q.group, q.name) // groups span topics
	q.dead.Name, q.dead.Group = q.name+"."+q.Group+".dead", q.Group+".dead"
	topics, configs := []string{q.name, q.name + "." + q.Group + ".parked", q.dead.Name}, map[string]*string{}
	if q.noDeadLetter {
		topics = topics[:2]
	}
	if q.sizeLimit > 0 {
		configs["max.message.bytes"] = new(strconv.Itoa(q.sizeLimit))
	}
	if q.exists {
		awaitTopics(t, q.URL, topics...)
	} else {
		createTopics(t, q.URL, queuePartitions, configs, topics...)
	}
	q.publisher = kafka.NewPublisher(client)
	q.backlog = withRetries(t, func() (lag int, err error) {
		ends, err := admin.ListEndOffsets(t.Context(), q.name)
		if err != nil {
			return 0, err
		}
		committed, _ := admin.FetchOffsets(t.Context(), q.Group) // none before the group exists
		ends.Each(func(end kadm.ListedOffset) {
			at, _ := committed.Lookup(end.Topic, end.Partition)
			lag += int(end.Offset - max(at.At, 0))
		})
		return lag, ends.Error()
	})
	// Only dead letters that no replay has consumed count.
	q.deadLetters = func() int {
		replayed, _ := admin.FetchOffsets(t.Context(), q.dead.Group)
		return len(slices.DeleteFunc(readCommitted(t, q.URL, q.dead.Name), func(r *kgo.Record) bool {
			at, _ := replayed.Lookup(r.Topic, r.Partition)
			return r.Offset < at.At
		}))
	}
}

// readCommitted returns a topic's records up to its last stable offset.
func readCommitted(t testing.TB, address, topic string) (records []*kgo.Record) {
	t.Helper()
	client := kafkaClient(t, address, kgo.ConsumeTopics(topic),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords(), kgo.FetchMaxWait(100*time.Millisecond))
	defer client.Close()
	ends := map[int32]int64{}
	must(kadm.NewClient(client).ListCommittedOffsets(t.Context(), topic))(t).Each(func(o kadm.ListedOffset) {
		if o.Offset > 0 {
			ends[o.Partition] = o.Offset
		}
	})
	for len(ends) > 0 {
		fetches := client.PollFetches(timeoutContext(t))
		check(t, fetches.Err())
		for r := range fetches.RecordsAll() {
			if !r.Attrs.IsControl() {
				records = append(records, r)
			}
			if r.Offset+1 >= ends[r.Partition] {
				delete(ends, r.Partition)
			}
		}
	}
	return records
}
