package conformance

import (
	"go/format"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/internal/testbinary"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// guide is a page of docs/build whose blocks are marked "worker".
type guide struct {
	page, queue string
	target      target
	// address is the variable from which the page reads the broker's address.
	address    string
	typescript bool
}

var guides = []guide{
	{"kafka", "orders", target{adapter: "kafka"}, "KAFKA_BROKER", true},
	{"rabbitmq", "orders", target{adapter: "rabbitmq", variant: "quorum"}, "AMQP_URL", true},
	{"amqp10", "returns", target{adapter: "amqp10", variant: "quorum"}, "AMQP_URL", false},
	{"nats", "orders", target{adapter: "jetstream"}, "NATS_URL", true},
	{"sqs", "orders", target{adapter: "sqs"}, "AWS_ENDPOINT_URL", true},
	{"redis", "orders", target{adapter: "redis"}, "REDIS_URL", false},
}

// The test runs the marked code blocks of each broker's page in the docs. Where a page's commands
// need a program that the tests lack, the broker's client creates the queues and sends the messages instead.
func TestDocumentedWorkersRunAndDeduplicate(t *testing.T) {
	t.Parallel()
	for _, g := range guides {
		t.Run(g.page, func(t *testing.T) {
			t.Parallel()
			r := newGuideRunner(t, g)
			r.createQueue()
			r.tryWorker(r.goWorker)
			if g.typescript {
				r.tryWorker(r.typeScriptWorker)
			}
			if len(r.blocks) > 0 {
				t.Errorf("these marked blocks did not run: %q", r.blocks)
			}
		})
	}
}

func TestDocumentedKafkaCommandSetsMinInSyncReplicas(t *testing.T) {
	t.Parallel()
	r := newGuideRunner(t, guide{page: "broker-settings", target: target{adapter: "kafka"}, address: "KAFKA_BROKER"})
	topic := uniqueName()
	createTopics(t, r.url, 1, nil, topic)
	check(t, run(r.shell(strings.ReplaceAll(r.take("sh", "kafka-configs.sh"), "orders", topic))))
	admin := kafkaAdmin(t, r.url)
	poll.Eventually(t, "the new setting", func() bool {
		for _, c := range must(admin.DescribeTopicConfigs(t.Context(), topic))(t)[0].Configs {
			if c.Key == "min.insync.replicas" {
				return c.MaybeValue() == "2"
			}
		}
		return false
	})
}

// guideRunner runs the marked blocks of one page.
type guideRunner struct {
	guide
	t         *testing.T
	text, url string
	blocks    [][]string // the match, language and code of each marked block that has not been taken
	env       []string
	source    *queue
	send      string // the commands that send o-1, o-1 and o-2, if the tests can run them
}

func newGuideRunner(t *testing.T, g guide) *guideRunner {
	t.Helper()
	r := &guideRunner{guide: g, t: t, url: must(adapters[g.target.adapter].server())(t).url}
	r.text = string(must(os.ReadFile(filepath.Join(repository, "docs/build", g.page+".md")))(t))
	r.blocks = regexp.MustCompile("(?ms)^<!-- worker -->\n```(\\w+)\n(.*?)^```$").FindAllStringSubmatch(r.text, -1)
	r.env = []string{
		"warifu=" + repository, g.address + "=" + strings.Replace(r.url, "amqp://", "amqp://guest:guest@", 1), "NODE_EXTRA_CA_CERTS=",
		// With these, the AWS SDKs look nowhere else for credentials.
		"AWS_REGION=us-east-1", "AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test", "AWS_EC2_METADATA_DISABLED=true", "AWS_PROFILE=", "AWS_CONFIG_FILE=" + os.DevNull,
		// A missing replace directive fails at once, without a request to the code host.
		"GONOPROXY=github.com/warifu", "GOVCS=*:off", "GOWORK=off",
	}
	return r
}

// take removes and returns the first marked block that contains text, or "" if there is none.
func (r *guideRunner) take(language, text string) string {
	i := slices.IndexFunc(r.blocks, func(b []string) bool { return b[1] == language && strings.Contains(b[2], text) })
	if i < 0 {
		return ""
	}
	code := r.blocks[i][2]
	r.blocks = slices.Delete(r.blocks, i, i+1)
	return code
}

// replace adapts code to the test. It fails if the page no longer has the old text.
func (r *guideRunner) replace(code, old, replacement string) string {
	r.t.Helper()
	if !strings.Contains(code, old) {
		r.t.Fatalf("%s.md has no marked block with %q", r.page, old)
	}
	return strings.Replace(code, old, replacement, 1)
}

// shell returns a command that runs script in a new directory, where it finds the brokers' programs.
func (r *guideRunner) shell(script string) *exec.Cmd {
	dir := r.t.TempDir()
	quote := func(words ...string) string { return "'" + strings.Join(words, "' '") + "'" }
	var functions strings.Builder
	for name, program := range map[string]string{
		"kafka-topics.sh":           quote(kafkaJVM(dir)...) + " org.apache.kafka.tools.TopicCommand",
		"kafka-console-producer.sh": quote(kafkaJVM(dir)...) + " org.apache.kafka.tools.ConsoleProducer",
		"kafka-configs.sh":          quote(kafkaJVM(dir)...) + " kafka.admin.ConfigCommand",
	} {
		functions.WriteString(name + "() { " + program + ` "$@"; }` + "\n")
	}
	if r.address == "AMQP_URL" {
		functions.WriteString("rabbitmqctl() { env " + quote(rabbitEnv...) + " " + quote(filepath.Join(tools, "brokers/rabbitmq/lib/rabbitmq/sbin/rabbitmqctl")) + ` "$@"; }` + "\n")
	}
	cmd := command(r.env, "bash", "-euo", "pipefail", "-c", functions.String()+script)
	cmd.Dir = dir
	return cmd
}

func (r *guideRunner) createQueue() {
	r.t.Helper()
	r.send = r.take("sh", "for id in o-1 o-1 o-2")
	create := r.take("sh", r.queue)
	if create != "" {
		check(r.t, run(r.shell(create)))
	}
	r.source = newQueue(r.t, r.target, queueOptions{name: r.queue, group: group, exists: create != ""})
	r.env = append(r.env, "QUEUE_URL="+r.source.Name)
}

// goWorker installs, builds and runs the Go program.
func (r *guideRunner) goWorker(port string) *exec.Cmd {
	r.t.Helper()
	program := r.replace(r.take("go", "package main"), `":8081"`, `"127.0.0.1:`+port+`"`)
	if string(must(format.Source([]byte(program)))(r.t)) != program {
		r.t.Errorf("gofmt would change the program in %s.md", r.page)
	}
	// Tidy would select the newest clients. The relay's versions are fixed, and already compiled.
	relay := string(must(os.ReadFile(filepath.Join(repository, "cmd/warifu-relay/go.mod")))(r.t))
	var pins strings.Builder
	for _, m := range regexp.MustCompile(`(?m)^\t(\S+) (v\S+)`).FindAllStringSubmatch(relay, -1) {
		if !strings.HasPrefix(m[1], "github.com/warifu/") {
			pins.WriteString(" -require " + m[1] + "@" + m[2])
		}
	}
	script := r.replace(r.take("sh", "go mod init"), "go mod tidy", "go mod edit"+pins.String()+`; cp "$warifu/cmd/warifu-relay/go.sum" .; go mod tidy`)
	build := r.shell(r.replace(script, "\n./worker\n", "\n"))
	check(r.t, os.WriteFile(filepath.Join(build.Dir, "main.go"), []byte(program), 0o600))
	check(r.t, run(build))
	return command(r.env, filepath.Join(build.Dir, "worker"))
}

// typeScriptWorker runs the program with only the SDK and the packages that the page installs.
func (r *guideRunner) typeScriptWorker(port string) *exec.Cmd {
	r.t.Helper()
	dir, sdk := r.t.TempDir(), filepath.Join(repository, "sdk/typescript")
	link := func(name, target string) {
		path := filepath.Join(dir, "node_modules", name)
		must(os.Stat(target))(r.t)
		check(r.t, os.MkdirAll(filepath.Dir(path), 0o700))
		check(r.t, os.Symlink(target, path))
	}
	link("@warifu/client", sdk)
	_, packages, _ := strings.Cut(r.text, "`npm install ")
	packages, _, _ = strings.Cut(packages, "`")
	for name := range strings.FieldsSeq(packages) {
		link(name, filepath.Join(sdk, "node_modules", name))
	}
	program := r.replace(r.take("ts", "createConsumer"), "listen(8081)", "listen("+port+`, "127.0.0.1")`)
	check(r.t, os.WriteFile(filepath.Join(dir, "worker.mjs"), []byte(program), 0o600))
	return command(r.env, "node", filepath.Join(dir, "worker.mjs"))
}

// tryWorker gives the worker a server of its own, because all pages use the same event IDs.
// It sends o-1 twice and o-2 once. The worker must handle each once, report health, and exit cleanly.
func (r *guideRunner) tryWorker(prepare func(healthPort string) *exec.Cmd) {
	t, port := r.t, freePort()
	t.Helper()
	cmd := prepare(port)
	server := must(subprocess.StartDev(t.Context(), subprocess.DevCommand(testbinary.Path(t), t.TempDir())))(t)
	defer server.Kill()
	cmd.Env = append(cmd.Env, server.ClientEnv()...)
	worker := subprocess.MustStart(t, cmd)
	r.sendDuplicate()
	want := []string{`handled {"id":"o-1"}`, `handled {"id":"o-2"}`}
	handled := func() []string {
		return slices.Sorted(slices.Values(regexp.MustCompile(`(?m)^handled .*`).FindAllString(worker.Stdout(), -1)))
	}
	worker.MustAwait(t, "to settle the messages", func() bool { return len(missing(want, handled())) == 0 && r.source.backlog() == 0 })

	worker.MustAwaitTCP(t, "127.0.0.1:"+port)
	health, err := http.DefaultClient.Do(must(http.NewRequestWithContext(timeoutContext(t), http.MethodGet, "http://127.0.0.1:"+port, nil))(t))
	check(t, err)
	check(t, health.Body.Close())
	worker.MustSignal(t, syscall.SIGTERM)
	code := worker.MustAwaitExit(t)
	if got := handled(); !slices.Equal(got, want) || health.StatusCode != http.StatusOK || code != 0 {
		t.Errorf("%s: effects %q, health status %d, exit code %d; want o-1 and o-2 once, 200 and 0\n%s", cmd, got, health.StatusCode, code, worker.Output())
	}
	// The page must explain each warning that its own set-up causes.
	for _, warning := range regexp.MustCompile(`unsafe consumer setting[^_]*?([A-Z]+_[A-Z_]+)`).FindAllStringSubmatch(worker.Output(), -1) {
		if r.source.exists && !strings.Contains(r.text, warning[1]) {
			t.Errorf("%s.md does not mention the warning %s", r.page, warning[1])
		}
	}
}

func (r *guideRunner) sendDuplicate() {
	r.t.Helper()
	if r.send != "" {
		check(r.t, run(r.shell(r.send)))
		return
	}
	messages := messagesWithKey("", uniqueName(), uniqueName(), uniqueName())
	for i, id := range []string{"o-1", "o-1", "o-2"} {
		messages[i].Body = []byte(`{"id":"` + id + `"}`)
		r.source.publish(r.t, messages[i])
	}
}
