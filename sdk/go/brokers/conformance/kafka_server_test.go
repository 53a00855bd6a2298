package conformance

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// kafkaProperties keep the broker small and quick to restart. It allows everything that has no ACL.
const kafkaProperties = `process.roles=broker,controller
controller.listener.names=CONTROLLER
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true
sasl.enabled.mechanisms=SCRAM-SHA-256,OAUTHBEARER
listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=broker unsecuredValidatorRequiredScope=publish;
listener.name.sasl_plaintext.oauthbearer.connections.max.reauth.ms=3600000
listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT
auto.create.topics.enable=false
group.initial.rebalance.delay.ms=0
group.min.session.timeout.ms=1000
transaction.abort.timed.out.transaction.cleanup.interval.ms=1000
broker.heartbeat.interval.ms=500
broker.session.timeout.ms=6000
initial.broker.registration.timeout.ms=240000
log.cleaner.dedupe.buffer.size=2097152
log.index.size.max.bytes=65536
num.network.threads=2
num.io.threads=4
`

// kafkaSASLPort is a listener of the shared broker that requires SCRAM-SHA-256, for which it
// has no users, or an unsigned OAuth token with the scope "publish".
var kafkaSASLPort = sync.OnceValue(freePort)

var kafkaServer = sharedServer("kafka", func(dir, port string) (*server, error) {
	nodes, err := formatKafka(dir, ",SASL_PLAINTEXT://127.0.0.1:"+kafkaSASLPort(), port)
	if err != nil {
		return nil, err
	}
	return nodes[0], nil
})

// formatKafka prepares a KRaft cluster with one node per port. A majority must start together.
func formatKafka(dir, extraListeners string, ports ...string) (nodes []*server, _ error) {
	var controllers, voters []string
	for id := range ports {
		controllers = append(controllers, "127.0.0.1:"+freePort())
		voters = append(voters, fmt.Sprint(id, "@", controllers[id]))
	}
	jvm := kafkaJVM(dir)
	for id, port := range ports {
		home := filepath.Join(dir, strconv.Itoa(id))
		file := filepath.Join(home, "server.properties")
		config := kafkaProperties + fmt.Sprintf(`node.id=%d
log.dirs=%s/data
listeners=PLAINTEXT://127.0.0.1:%s,CONTROLLER://%s%s
controller.quorum.voters=%s
default.replication.factor=%[7]d
offsets.topic.num.partitions=%[7]d
offsets.topic.replication.factor=%[7]d
transaction.state.log.num.partitions=%[7]d
transaction.state.log.replication.factor=%[7]d
transaction.state.log.min.isr=%[8]d
min.insync.replicas=%[8]d
`, id, home, port, controllers[id], extraListeners, strings.Join(voters, ","), len(ports), len(ports)/2+1)
		if len(ports) > 1 {
			config += "super.users=User:ANONYMOUS\n" // controllers must vote before they can load ACLs
		}
		if err := errors.Join(os.Mkdir(home, 0o700), os.WriteFile(file, []byte(config), 0o600)); err != nil {
			return nil, err
		}
		format := slices.Concat(jvm, []string{"kafka.tools.StorageTool", "format", "--cluster-id", "d2FyaWZ1LXRlc3Qta2Fma2", "--config", file})
		if err := run(command(nil, format...)); err != nil {
			return nil, err
		}
		node := newServerProcess("", port, nil, slices.Concat(jvm, []string{"kafka.Kafka", file})...)
		node.url = "127.0.0.1:" + port
		nodes = append(nodes, node)
	}
	return nodes, nil
}

// kafkaJVM returns the command that runs one of Kafka's classes. The JVM lives for minutes at most,
// so optimizing and verifying its code would cost more than running it.
func kafkaJVM(dir string) []string {
	return []string{
		"java", "-Xms256m", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote",
		"-XX:-UsePerfData", "-Djava.io.tmpdir=" + dir,
		"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", filepath.Join(tools, "brokers/kafka/*"),
	}
}

func kafkaAdmin(t testing.TB, address string) *kadm.Client {
	t.Helper()
	admin := kadm.NewClient(kafkaClient(t, address))
	admin.SetTimeoutMillis(int32(poll.Timeout.Milliseconds()))
	return admin
}

// createTopics returns once every partition's leader serves it.
func createTopics(t testing.TB, address string, partitions int32, configs map[string]*string, topics ...string) {
	t.Helper()
	admin := kafkaAdmin(t, address)
	defer admin.Close()
	check(t, must(admin.CreateTopics(t.Context(), partitions, -1, configs, topics...))(t).Error())
	awaitTopics(t, address, topics...)
}

func awaitTopics(t testing.TB, address string, topics ...string) {
	t.Helper()
	admin := kafkaAdmin(t, address)
	defer admin.Close()
	poll.Eventually(t, "the new topics", func() bool {
		ends, err := admin.ListEndOffsets(t.Context(), topics...)
		return err == nil && ends.Error() == nil && len(ends) == len(topics)
	})
}

// growTopic raises a topic's partition count, and returns once every partition's leader serves it.
// The controller answers before the broker knows the new partitions.
func growTopic(t testing.TB, address, topic string, partitions int) {
	t.Helper()
	admin := kafkaAdmin(t, address)
	defer admin.Close()
	check(t, must(admin.UpdatePartitions(t.Context(), partitions, topic))(t).Error())
	poll.Eventually(t, "the new partitions", func() bool {
		ends, err := admin.ListEndOffsets(t.Context(), topic)
		return err == nil && ends.Error() == nil && len(ends[topic]) == partitions
	})
}

// denyKafka forbids one operation on a resource, such as kadm.NewACLs().Topics("t"), until allow is called.
func denyKafka(t testing.TB, address string, resource *kadm.ACLBuilder, op kadm.ACLOperation) (allow func()) {
	t.Helper()
	admin := kafkaAdmin(t, address)
	resource.ResourcePatternType(kadm.ACLPatternLiteral)
	// A resource with any ACL denies what no ACL allows.
	rest, denied := new(*resource).Allow("User:*").AllowHosts("*").Operations(kadm.OpAll), new(*resource).Deny("User:*").DenyHosts("*").Operations(op)
	active := func() bool { return len(must(admin.DescribeACLs(t.Context(), denied))(t)[0].Described) > 0 }
	for _, acl := range []*kadm.ACLBuilder{rest, denied} {
		check(t, must(admin.CreateACLs(t.Context(), acl))(t)[0].Err)
	}
	poll.Eventually(t, "the ACL", active)
	return func() {
		must(admin.DeleteACLs(t.Context(), denied))(t)
		poll.Eventually(t, "the ACL's removal", func() bool { return !active() })
	}
}

// kafkaClient takes addresses that are separated by commas.
func kafkaClient(t testing.TB, address string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	client := must(kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(strings.Split(address, ",")...), kgo.MetadataMinAge(100 * time.Millisecond), kgo.ProducerLinger(0), kgo.DisableClientMetrics(),
	}, opts...)...))(t)
	t.Cleanup(client.Close)
	return client
}
