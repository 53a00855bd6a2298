package conformance

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

// wantDenial starts a worker with another URL, and expects a configuration error that has this text.
func (s *scenario) wantDenial(address, text string) {
	s.t.Helper()
	s.URL = address
	s.wantConfigError()
	if !strings.Contains(s.lastWorker().Output(), text) {
		s.t.Errorf("the error does not name %q", text)
	}
}

func withUser(address, user string) string {
	return strings.Replace(address, "://", "://"+user+":test@", 1)
}

// denySQS returns a proxy to moto that fails the requests for which code returns an error code.
func denySQS(t *testing.T, code func(action, queue string) string) string {
	t.Helper()
	proxy := httputil.NewSingleHostReverseProxy(must(url.Parse(must(motoServer())(t).url))(t))
	proxy.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var request struct{ QueueURL string }
		body, _ := io.ReadAll(r.Body)
		_ = json.Unmarshal(body, &request)
		r.Body = io.NopCloser(bytes.NewReader(body))
		denial := code(strings.TrimSuffix(strings.TrimPrefix(r.Header.Get("X-Amz-Target"), "AmazonSQS."), "Batch"), request.QueueURL)
		if denial == "" {
			proxy.ServeHTTP(w, r)
			return
		}
		w.Header().Set("X-Amzn-Query-Error", denial+";Sender")
		w.WriteHeader(http.StatusForbidden)
		_ = json.NewEncoder(w).Encode(map[string]string{"__type": "com.amazon.coral.service#" + denial, "message": "denied"})
	}))
	t.Cleanup(front.Close)
	return front.URL
}

func TestSQSWorkerNamesEachMissingPermission(t *testing.T) {
	forEachTarget(t, []target{{adapter: "sqs"}, {"sqs", "", true}}, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		// Each row denies one action on the source queue, or on its "-parked" (retry) or "-dead" queue.
		// By default, the error code is AccessDenied and the worker must name the action and the queue.
		for _, c := range []struct{ action, suffix, code, want string }{
			{action: "GetQueueAttributes"}, {action: "ReceiveMessage", suffix: "-parked"}, {action: "DeleteMessage"},
			{action: "ChangeMessageVisibility", suffix: "-parked"}, {action: "SendMessage", suffix: "-dead"},
			{action: "ReceiveMessage", code: "KMS.AccessDeniedException", want: "kms:Decrypt"},
			{action: "GetQueueAttributes", code: "InvalidClientTokenId", want: "credentials"},
		} {
			s.wantDenial(denySQS(t, func(action, queue string) string {
				if action != c.action || queue != s.Name+c.suffix {
					return ""
				}
				return cmp.Or(c.code, "AccessDenied")
			}), cmp.Or(c.want, "sqs:"+c.action+" on "+s.Name+c.suffix))
		}

		// A denial after the start is retried.
		var deny atomic.Bool
		s.URL = denySQS(t, func(action, queue string) string {
			if action == "ReceiveMessage" && queue == s.Name && deny.Swap(false) {
				return "AccessDenied"
			}
			return ""
		})
		s.startWorker("")
		s.sendRounds(1)
		s.awaitSettled()
		deny.Store(true)
		s.wantLogLine("sqs:ReceiveMessage")
		s.sendRounds(1)
		s.verifyExactlyOnce()
	})
}

// rabbitUsers returns the setting that creates the test server's users.
func rabbitUsers(dir string) string {
	type object = map[string]any
	var users, permissions []object
	for name, p := range map[string]struct{ password, read, write string }{
		"guest": {"guest", ".*", ".*"}, "relay": {password, ".*", ".*"}, "reader": {"test", ".*", "^$"}, "writer": {"test", "^$", ".*"},
	} {
		users = append(users, object{"name": name, "password": p.password, "tags": []string{}})
		permissions = append(permissions, object{"user": name, "vhost": "/", "configure": ".*", "read": p.read, "write": p.write})
	}
	users = append(users, object{"name": "outsider", "password": "test", "tags": []string{}})
	topics := []object{{"user": "relay", "vhost": "/", "exchange": "amq.topic", "read": ".*", "write": "^q[0-9]"}} // see uniqueName
	definitions, err := json.Marshal(object{"vhosts": []object{{"name": "/"}}, "users": users, "permissions": permissions, "topic_permissions": topics})
	file := filepath.Join(dir, "definitions.json")
	if err = errors.Join(err, os.WriteFile(file, definitions, 0o600)); err != nil {
		panic(err)
	}
	return "load_definitions = " + file + "\n"
}

func TestRabbitMQWorkerNamesEachMissingPermission(t *testing.T) {
	forEachTarget(t, targetsWhere(func(g target) bool { return g.variant == "quorum" }), func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		address := s.URL
		// Each user maps to what the worker's error must mention. rabbitUsers has their permissions.
		for user, want := range map[string]string{"reader": "write permission", "writer": "read permission", "outsider": "permissions", "unknown": "password"} {
			if user == "outsider" && g.adapter == "amqp10" { // RabbitMQ drops the connection without a reason
				s.URL = withUser(address, user)
				s.startWorker("")
				s.wantLogLine(want)
				continue
			}
			s.wantDenial(withUser(address, user), want)
		}
	})
}

// An alarm blocks the permission check's message, and only consumers can end the alarm.
// The test is not parallel, because the alarm blocks every publisher.
func TestRabbitMQWorkerStartsDuringAnAlarm(t *testing.T) {
	var scenes []*scenario
	for _, g := range targetsWhere(func(g target) bool { return g.variant == "quorum" }) {
		s := newScenario(t, g, queueOptions{})
		s.sendRounds(1)
		scenes = append(scenes, s)
	}
	setDiskLimit := func(limit string) {
		check(t, run(command(rabbitEnv, filepath.Join(tools, "brokers/rabbitmq/lib/rabbitmq/sbin/rabbitmqctl"), "set_disk_free_limit", limit)))
	}
	setDiskLimit("1000000GB")
	defer setDiskLimit("1MB")
	for _, s := range scenes {
		s.startWorker("")
	}
	for _, s := range scenes {
		s.verifyExactlyOnce()
		s.stopWorker(s.workers[0])
	}
}

// natsDenials has a user for each subject prefix that a worker publishes to.
var natsDenials = map[string]string{
	"info": "$JS.API.STREAM.INFO.", "create": "$JS.API.CONSUMER.CREATE.", "pull": "$JS.API.CONSUMER.MSG.NEXT.", "dead": "warifu.dead.", "ack": "$JS.ACK.",
}

var natsWithUsers = sharedServer("nats-users", func(dir, port string) (*server, error) {
	users := []string{"{user: admin, password: test}"}
	for user, prefix := range natsDenials {
		users = append(users, fmt.Sprintf("{user: %s, password: test, permissions: {publish: {deny: [%q]}}}", user, prefix+">"))
	}
	config := filepath.Join(dir, "nats.conf")
	return natsProgram(dir, port, "-c", config),
		os.WriteFile(config, []byte("no_auth_user: admin\nauthorization: {users: ["+strings.Join(users, ",")+"]}"), 0o600)
})

func TestJetStreamWorkerNamesEachMissingPermission(t *testing.T) {
	forEachTarget(t, targetsWhere(func(g target) bool { return g.adapter == "jetstream" }), func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{server: natsWithUsers})
		address := s.URL
		for user, prefix := range natsDenials {
			if user != "ack" {
				s.wantDenial(withUser(address, user), prefix)
			}
		}
		// Only a real acknowledgement can test this permission.
		s.URL = withUser(address, "ack")
		s.sendRounds(1)
		s.startWorker("")
		s.wantLogLine(natsDenials["ack"])
	})
}

func TestRedisWorkerNamesEachMissingPermission(t *testing.T) {
	t.Parallel()
	s := newScenario(t, target{adapter: "redis"}, queueOptions{})
	address, client := s.URL, connectRedis(s.URL)
	t.Cleanup(func() { _ = client.Close() })
	for _, command := range []string{"XPENDING", "TYPE", "XREADGROUP", "XAUTOCLAIM", "XCLAIM", "XACK", "XADD", "XDEL", "XGROUP", "MULTI"} {
		check(t, client.ACLSetUser(t.Context(), s.name, "on", ">test", "~*", "+@all", "-"+command).Err())
		s.wantDenial(withUser(address, s.name), "run "+command)
	}
	s.wantDenial(withUser(address, "unknown"), "password")
}
