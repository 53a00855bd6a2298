package conformance

import (
	"crypto/rand"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/warifu/warifu/sdk/go/brokers/kafka"
	"github.com/warifu/warifu/sdk/go/consumer"
)

// Each batch spans several blocks of its codec. A Go worker and two TypeScript workers, with the
// default ("") and the newest client, must each run every event exactly once.
func TestKafkaReadsEveryCodecOfTheJavaProducer(t *testing.T) {
	t.Parallel()
	var scenes []*scenario
	var input strings.Builder
	for _, clients := range []string{"go", "", "oldest"} {
		s := newScenario(t, target{adapter: "kafka", typescript: clients != "go"}, queueOptions{})
		s.clients, scenes = clients, append(scenes, s)
		for _, codec := range []string{"none", "gzip", "snappy", "lz4", "zstd"} {
			for i := range 4 {
				e := event{ID: fmt.Sprint(s.name, "-", codec, i), Padding: strings.Repeat(rand.Text(), 4000)}
				m := s.message("", e)
				s.events = append(s.events, e.ID)
				fmt.Fprintf(&input, "%s %s %s %s\n", s.name, codec, m.ID, m.Body)
			}
		}
	}
	producer := command(nil, "java", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-Djava.io.tmpdir="+t.TempDir(),
		"-cp", filepath.Join(tools, "brokers/kafka/*"), "testdata/Produce.java", scenes[0].URL)
	producer.Stdin = strings.NewReader(input.String())
	check(t, run(producer))
	codecs := map[uint8]bool{}
	for _, r := range readCommitted(t, scenes[0].URL, scenes[0].name) {
		codecs[r.Attrs.CompressionType()] = true
	}
	if len(codecs) != 5 {
		t.Fatalf("the topic has the codecs %v, want all 5", codecs)
	}
	for _, s := range scenes {
		s.startWorker("")
	}
	for _, s := range scenes {
		s.verifyExactlyOnceUnordered()
	}
}

// Azure Event Hubs cannot run locally. This fake broker rejects a compressed batch as Event Hubs does.
func TestKafkaDeadLettersOnABrokerThatRejectsCompression(t *testing.T) {
	forEachTarget(t, bothKafka, func(t *testing.T, g target) {
		cluster := must(kfake.NewCluster(kfake.NumBrokers(1), kfake.GroupMinSessionTimeout(ackTimeout)))(t)
		t.Cleanup(cluster.Close)
		cluster.ControlKey(int16(kmsg.Produce), func(req kmsg.Request) (kmsg.Response, error, bool) {
			cluster.KeepControl()
			resp, rejected := rejectCompressed(req.(*kmsg.ProduceRequest))
			return resp, nil, rejected
		})
		s := newScenario(t, g, queueOptions{server: func() (*server, error) { return &server{url: cluster.ListenAddrs()[0]}, nil }})
		s.publisher = kafka.NewPublisher(kafkaClient(t, s.URL, kgo.ProducerBatchCompression(kgo.NoCompression())))
		s.sendDistinct(3, 0)
		s.sendBad(consumer.ReasonNoID, event{Padding: strings.Repeat("x", 1000)}, nil)
		s.startWorker("")
		s.verifyExactlyOnceUnordered()
	})
}

func rejectCompressed(req *kmsg.ProduceRequest) (_ kmsg.Response, rejected bool) {
	// The low 3 bits of a record batch's attributes, in its byte 22, name the codec.
	const codecByte, codecBits = 22, 7
	resp := kmsg.NewPtrProduceResponse()
	resp.Version = req.Version
	for _, topic := range req.Topics {
		topicResponse := kmsg.ProduceResponseTopic{Topic: topic.Topic, TopicID: topic.TopicID}
		for _, p := range topic.Partitions {
			rejected = rejected || p.Records[codecByte]&codecBits != 0
			partition := kmsg.NewProduceResponseTopicPartition()
			partition.Partition, partition.ErrorCode = p.Partition, kerr.UnsupportedForMessageFormat.Code
			topicResponse.Partitions = append(topicResponse.Partitions, partition)
		}
		resp.Topics = append(resp.Topics, topicResponse)
	}
	return resp, rejected
}
