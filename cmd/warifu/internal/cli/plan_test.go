package cli

import (
	"encoding/json"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// The redelivery window is how long a broker with the given settings can deliver an event again.
func TestPlanWindowAndSizeValidateFlagsAndPrintResults(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args           string
		code           int
		stdout, stderr string
	}{
		{"plan", exit.Usage, "", "subcommand"},
		{"plan window", exit.Usage, "", "subcommand"},
		{"plan window duration 4h", exit.OK, "retention          8h  2 × the window", ""},
		{"plan window duration 1d12h", exit.OK, "redelivery window  1d 12h", ""},
		{"plan window duration soon", exit.Usage, "", "not a duration"},
		{"plan window duration", exit.Usage, "", "accepts 1 arg"},
		{"plan window duration 4h --retention 3h", exit.Usage, "", "--retention: 3h is shorter than the redelivery window of 4h"},
		{"plan window duration 401d", exit.Usage, "", "duration: 401d is not within 1s-400d"},
		{"plan window duration 4h -o xml", exit.Usage, "", "--output"},
		{"plan window sqs", exit.Usage, "", "--message-retention: missing"},
		{"plan window sqs --message-retention 15d --max-receives 2000", exit.Usage, "", "--message-retention: 15d is not within"},
		{"plan window sqs --message-retention 15d --max-receives 2000", exit.Usage, "", "--max-receives: 2000 is not within"},
		{"plan window sqs --message-retention soon", exit.Usage, "", "not a duration"},
		// 4d in the queue + (4d + 14d) for a redrive from the FIFO dead-letter queue + 30s of visibility timeout.
		{"plan window sqs --message-retention 4d --max-receives 5 --dlq-retention 14d --fifo", exit.OK, "redelivery window  22d 30s", ""},
		// 5 receives × 1m. Parentheses mark a term that is shown but not counted.
		{"plan window sqs --message-retention 4d --max-receives 5 --visibility-timeout 1m", exit.OK, "receives         (5m)", ""},
		// 4 passes × (1h + 30m) + 3 cycles × (1m + 10m).
		{"plan window rabbitmq --message-ttl 1h --consumer-timeout 30m --dead-letter-ttls 1m,10m --cycles 3", exit.OK, "redelivery window  6h 33m", ""},
		{"plan window rabbitmq --dead-letter-ttls 1m,x", exit.Usage, "", "\"x\" is not a duration"},
		{"plan window kafka --topic-retention 1d --offset-reset oldest", exit.Usage, "", "earliest, latest, none"},
		{"plan window kafka --topic-retention 1d", exit.Usage, "", "--offset-reset: missing"},
		// The lag + one poll interval.
		{"plan window kafka --topic-retention 1d --offset-reset latest --lag-max 6h --max-poll-interval 5m", exit.OK, "redelivery window  6h 5m", ""},
		// Deliveries take 1s + 4 × 5s, waits 5 × (1s + 1s), and NATS adds 4 × (5s − 1s) to the NAK delays.
		{"plan window nats --max-deliver 5 --backoff 1s,5s --longest-wait 1s --nak-delay-max 1s", exit.OK, "redelivery window  47s", ""},
		// 5 × (the default 30s acknowledgement wait + the default 15m NAK delay + 5s).
		{"plan window nats --max-deliver 5 --longest-wait 5s", exit.OK, "redelivery window  1h 17m 55s", ""},
		// 1d in the queue + 2d in the dead-letter queue + 1d for a resend + 30s of visibility timeout.
		{"plan window sqs --message-retention 1d --dlq-retention 2d --producer-resend 1d", exit.OK, "redelivery window  4d 30s", ""},
		{"plan window sqs --message-retention 1d --producer-resend 401d", exit.Usage, "", "--producer-resend: "},
		// Delays of 1s + 2s + 4s + 8s, 5 attempts of 1s, and 30d for a manual resend.
		{"plan window webhook --initial 1s --attempts 5 --attempt-timeout 1s --resend 30d", exit.OK, "redelivery window  30d 20s", ""},
		{"plan size", exit.Usage, "", "--events-per-second: 0 is not within"},
		{"plan size --events-per-second 1 --retention 1h --store tape", exit.Usage, "", "embedded, postgresql, cockroachdb"},
		// 10,000 a second × (7d + 1h of grace) × 36 B × the default storage overhead of 1.5.
		{"plan size --events-per-second 10000 --retention 7d --record-bytes 36", exit.OK, "306 GiB", ""},
		// A backlog of (1200 − 1000) × 600 s messages of 1024 B.
		{"plan size --in-per-second 1200 --out-per-second 1000 --duration 10m --message-bytes 1024", exit.OK, "122880000 B", ""},
		{"plan size --in-per-second -1", exit.Usage, "", "--in-per-second: -1 is not within"},
	} {
		t.Run(c.args, func(t *testing.T) {
			t.Parallel()
			runInProcess(strings.Fields(c.args)...).Want(t, c.code, c.stdout, c.stderr)
		})
	}
}

func TestPlanWindowJSONAndYAMLAgree(t *testing.T) {
	t.Parallel()
	args := strings.Fields("plan window sqs --message-retention 4d --max-receives 5 --dlq-retention 14d -o")
	type plan struct {
		Window, Retention, SkewAllowance string
		Terms                            []struct {
			Name, Value, Why, Source string
			Counted                  bool
		}
		Warnings []string
	}
	var fromJSON plan
	if err := json.Unmarshal([]byte(runInProcess(append(args, "json")...).Stdout), &fromJSON); err != nil {
		t.Fatal(err)
	}
	// The window sums 4d in the queue, 14d (1209600s) in the dead-letter queue and 30s of processing.
	// The second term, the receives, is not counted. The skew allowance is how far ahead event times may be.
	if fromJSON.Window != "1555230s" || fromJSON.Retention != "3110460s" || fromJSON.SkewAllowance != "300s" ||
		len(fromJSON.Terms) != 4 || fromJSON.Terms[1].Counted || fromJSON.Terms[2].Value != "1209600s" || len(fromJSON.Warnings) != 3 {
		t.Fatalf("JSON plan = %+v, want a window of 18d 30s, twice that retention, a 5m skew allowance, 4 terms and 3 warnings", fromJSON)
	}
	var fromYAML map[string]any
	if err := yaml.Unmarshal([]byte(runInProcess(append(args, "yaml")...).Stdout), &fromYAML); err != nil {
		t.Fatal(err)
	}
	again, err := json.Marshal(fromYAML)
	if err != nil {
		t.Fatal(err)
	}
	var yamlPlan plan
	if err := json.Unmarshal(again, &yamlPlan); err != nil {
		t.Fatal(err)
	}
	if yamlPlan.Window != fromJSON.Window || len(yamlPlan.Terms) != 4 || yamlPlan.Terms[3] != fromJSON.Terms[3] {
		t.Fatalf("YAML plan = %+v, want the JSON plan %+v", yamlPlan, fromJSON)
	}
}
