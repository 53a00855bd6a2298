package conformance

import (
	"encoding/json"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"github.com/warifu/warifu/sdk/go/brokers/amqp10"
)

var artemisServer = sharedServer("artemis", func(dir, port string) (*server, error) {
	return newServerProcess("amqp", port, nil, "java", "-Xmx256m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData",
		"-Dport="+port, "-Ddir="+dir, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", filepath.Join(tools, "brokers/artemis/*"),
		"testdata/Artemis.java", "testdata/artemis.xml"), nil
})

// artemis is an operator's connection to the shared broker.
type artemis struct {
	t       testing.TB
	url     string
	session *goamqp.Session
}

func connectArtemis(t testing.TB) *artemis {
	t.Helper()
	url := must(artemisServer())(t).url
	return &artemis{t, url, amqp10Session(t, url)}
}

func amqp10Session(t testing.TB, url string) *goamqp.Session {
	t.Helper()
	conn := must(amqp10URL(url)(timeoutContext(t)))(t)
	t.Cleanup(func() { _ = conn.Close() })
	return must(conn.NewSession(timeoutContext(t), nil))(t)
}

// manage calls a management operation, and returns its result as JSON.
func (a *artemis) manage(resource, operation string, args ...any) string {
	a.t.Helper()
	ctx := timeoutContext(a.t)
	replies := must(a.session.NewReceiver(ctx, "", &goamqp.ReceiverOptions{DynamicAddress: true}))(a.t)
	requests := must(a.session.NewSender(ctx, "activemq.management", nil))(a.t)
	check(a.t, requests.Send(ctx, &goamqp.Message{
		Properties:            &goamqp.MessageProperties{ReplyTo: new(replies.Address())},
		ApplicationProperties: map[string]any{"_AMQ_ResourceName": resource, "_AMQ_OperationName": operation},
		Value:                 string(must(json.Marshal(append([]any{}, args...)))(a.t)),
	}, nil))
	reply := must(replies.Receive(ctx, nil))(a.t)
	check(a.t, errors.Join(requests.Close(ctx), replies.Close(ctx)))
	result, _ := reply.Value.(string)
	if reply.ApplicationProperties["_AMQ_OperationSucceeded"] != true {
		a.t.Fatalf("%s of %s: %s", operation, resource, result)
	}
	return strings.TrimSuffix(strings.TrimPrefix(result, "["), "]")
}

// createQueue takes the routing type "ANYCAST" or "MULTICAST".
func (a *artemis) createQueue(address, name, routing string) {
	a.t.Helper()
	config := map[string]any{"address": address, "name": name, "routing-type": routing, "durable": true, "auto-create-address": true}
	a.manage("broker", "createQueue", string(must(json.Marshal(config))(a.t)), true)
}

// deleteQueue also disconnects the queue's consumers and deletes its address.
func (a *artemis) deleteQueue(name string) {
	a.t.Helper()
	a.manage("broker", "deleteAddress", name, true)
}

func (a *artemis) count(queue string) (n int) {
	a.t.Helper()
	check(a.t, json.Unmarshal([]byte(a.manage("queue."+queue, "countMessages")), &n))
	return n
}

// createArtemis creates q's source, parking (retry later) and dead-letter queues, and sets its
// publisher and its counters.
func createArtemis(t testing.TB, q *queue) {
	t.Helper()
	a := connectArtemis(t)
	q.Name = q.variant + "." + q.name
	q.topic, q.dead.Name = q.Name, q.Name+".dead"
	for _, name := range []string{q.Name, q.Name + ".parked", q.dead.Name} {
		if name != q.dead.Name || !q.noDeadLetter {
			a.createQueue(name, name, "ANYCAST")
		}
	}
	q.backlog, q.deadLetters = func() int { return a.count(q.Name) }, func() int { return a.count(q.dead.Name) }
	p := amqp10.NewPublisher(amqp10URL(q.URL))
	t.Cleanup(p.Close)
	q.publisher = p
}
