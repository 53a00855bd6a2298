package sqslambda_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-lambda-go/events"
	"github.com/aws/aws-lambda-go/lambda"

	"github.com/warifu/warifu/internal/devclient"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/brokers/sqslambda"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/digest"
)

func newHandler(t *testing.T, client *warifu.Client, reserve func(context.Context, *consumer.Message, int64) error) sqslambda.Handler {
	t.Helper()
	handler, err := sqslambda.New(consumer.BatchConfig{
		Name: "inventory",
		ID:   consumer.JSONField("/id"),
		Handler: consumer.Service(client, func(ctx context.Context, m *consumer.Message, g warifu.Grant) (warifu.Completion, error) {
			return warifu.Completion{}, reserve(ctx, m, g.Fence)
		}),
	}, sqslambda.Trigger{ReportBatchItemFailures: true})
	if err != nil {
		t.Fatal(err)
	}
	return handler
}

func succeed(context.Context, *consumer.Message, int64) error { return nil }

// invoke calls the handler through the JSON layer of Lambda's runtime library.
func invoke(t *testing.T, handler sqslambda.Handler, event string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	response, err := lambda.NewHandler(handler).Invoke(ctx, []byte(event))
	return string(response), err
}

// batch returns an event whose messages m0, m1 and so on share a group. Each has two plain attributes.
// "warifu-attributes" packs two more, as the SDK does beyond SQS's limit. A plain one takes precedence.
func batch(queue string, ids ...string) string {
	var records []string
	for i, id := range ids {
		records = append(records, fmt.Sprintf(`{"messageId": "m%d", "body": "{\"id\":\"%s\"}", "attributes": {"MessageGroupId": "g"},
			"eventSourceARN": "arn:aws:sqs:eu-west-1:123456789012:%s", "messageAttributes": {
				"text": {"dataType": "String", "stringValue": "plain"}, "bytes": {"dataType": "Binary", "binaryValue": "aGk="},
				"warifu-attributes": {"dataType": "String", "stringValue": %q}}}`,
			i, id, queue, `{"text":{"type":"String","string":"hidden"},"packed":{"type":"Binary","binary":"eW8="}}`))
	}
	return `{"Records":[` + strings.Join(records, ",") + `]}`
}

func TestOrderKeyOnAStandardQueueNeedsAChoice(t *testing.T) {
	t.Parallel()
	client := devclient.New(t)
	for _, c := range []struct {
		queue     string
		unordered bool
		want      error
	}{{"a", false, consumer.ErrConfig}, {"b", true, nil}, {"c.fifo", false, nil}} {
		ran := false
		handler, err := sqslambda.New(consumer.BatchConfig{
			Name: "inventory", ID: consumer.JSONField("/id"), UnorderedAcrossWorkers: c.unordered,
			OrderKey: func(*consumer.Message) string { return "account" },
			Handler: consumer.Service(client, func(context.Context, *consumer.Message, warifu.Grant) (warifu.Completion, error) {
				ran = true
				return warifu.Completion{}, nil
			}),
		}, sqslambda.Trigger{ReportBatchItemFailures: true})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := invoke(t, handler, batch(c.queue, c.queue)); !errors.Is(err, c.want) || ran != (c.want == nil) {
			t.Errorf("queue %s: error %v and ran %t, want error %v", c.queue, err, ran, c.want)
		}
	}
}

func TestUndeclaredConsumerKeepsRecordsForAsLongAsSQSKeepsMessages(t *testing.T) {
	t.Parallel()
	client := devclient.New(t)
	if _, err := invoke(t, newHandler(t, client, succeed), batch("orders", "a")); err != nil {
		t.Fatal(err)
	}
	record, err := client.Lookup(t.Context(), "inventory", "a")
	if kept := record.ExpiresAt.Sub(record.ClaimedAt); err != nil || kept < 14*24*time.Hour {
		t.Errorf("the record is kept for %s (error %v), want at least 14 days", kept, err)
	}
}

// An empty ID fails its message. In a FIFO queue, the rest of its group fails too.
func TestFailedMessagesAreReportedAsBatchItemFailures(t *testing.T) {
	t.Parallel()
	handler := newHandler(t, devclient.New(t), succeed)
	for event, want := range map[string]string{
		batch("orders", "a", "a"):          `[]`,
		batch("orders", "a", "", "b"):      `[{"itemIdentifier":"m1"}]`,
		batch("orders.fifo", "a", "", "b"): `[{"itemIdentifier":"m1"},{"itemIdentifier":"m2"}]`,
	} {
		if got, err := invoke(t, handler, event); err != nil || got != `{"batchItemFailures":`+want+`}` {
			t.Errorf("got %s, %v; want %s", got, err, want)
		}
	}
}

// Without ReportBatchItemFailures, Lambda would delete every message of a successful invocation.
func TestHandlerErrorFailsTheInvocationByDefault(t *testing.T) {
	t.Parallel()
	service := consumer.Service(devclient.New(t), func(context.Context, *consumer.Message, warifu.Grant) (warifu.Completion, error) {
		return warifu.Completion{}, os.ErrNotExist
	})
	handler, err := sqslambda.New(consumer.BatchConfig{Name: "inventory", ID: consumer.JSONField("/id"), Handler: service}, sqslambda.Trigger{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := invoke(t, handler, batch("orders", "a")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v, want the handler's error", err)
	}
}

func TestMisconfigurationReturnsErrConfig(t *testing.T) {
	t.Parallel()
	handler := newHandler(t, devclient.New(t), succeed)
	var event events.SQSEvent
	if err := json.Unmarshal([]byte(batch("orders", "a")), &event); err != nil {
		t.Fatal(err)
	}
	errs := map[string]error{}
	_, errs["empty config"] = sqslambda.New(consumer.BatchConfig{}, sqslambda.Trigger{})
	_, errs["no deadline"] = handler(t.Context(), event)
	_, errs["no records"] = invoke(t, handler, `{"detail":{}}`)
	_, errs["SNS event"] = invoke(t, handler, `{"Records":[{"Sns":{}}]}`)
	_, errs["wrong key"] = invoke(t, newHandler(t, devclient.New(t, warifu.WithAPIKey("wrong")), succeed), batch("orders", "a"))
	for name, err := range errs {
		if !errors.Is(err, consumer.ErrConfig) {
			t.Errorf("%s: got %v, want ErrConfig", name, err)
		}
	}
}

func TestRecordBecomesAMessageWithTheRawBodyDigest(t *testing.T) {
	t.Parallel()
	client := devclient.New(t)
	var got consumer.Message
	handler := newHandler(t, client, func(_ context.Context, m *consumer.Message, _ int64) error { got = *m; return nil })
	if _, err := invoke(t, handler, batch("orders", "é")); err != nil {
		t.Fatal(err)
	}
	if got.Topic != "https://sqs.eu-west-1.amazonaws.com/123456789012/orders" || got.ID != "" || got.Key != "g" ||
		!maps.Equal(got.Headers, map[string]string{"text": "plain", "bytes": "hi", "packed": "yo"}) {
		t.Errorf("message = %+v, want the queue URL, no ID, the group as key and the unpacked attributes", got)
	}
	claim, err := client.Claim(t.Context(), warifu.Event{Consumer: "inventory", ID: "é", Digests: []warifu.Digest{digest.Raw([]byte(`{"id":"é"}`))}})
	if err != nil || claim.Decision != warifu.Duplicate {
		t.Errorf("a claim with the raw body's digest got %v, %v; want a duplicate", claim.Decision, err)
	}
}
