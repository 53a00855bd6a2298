// Package sqs connects package consumer and the outbox to Amazon SQS standard and FIFO
// queues. Message.Headers holds the message attributes, and Message.Raw is a *types.Message.
//
// SQS allows ten attributes. If a parked or dead-lettered copy would have more, all of them go into
// the attribute "warifu-attributes" as JSON.
package sqs

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/middleware"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/internal/adapter"
)

// Config names the queues by URL. All three must exist.
type Config struct {
	QueueURL string
	// DeadLetterURL and ParkingURL default to the queue's name with "-dead" and
	// "-parked" added, before any ".fifo".
	DeadLetterURL, ParkingURL string
	// WaitTime is the long-polling time, 1-20 s. Default: 20 s.
	WaitTime time.Duration
}

// New returns the adapter for a queue.
func New(client *awssqs.Client, cfg Config) consumer.Broker {
	sibling := func(suffix string) string {
		if name, fifo := strings.CutSuffix(cfg.QueueURL, fifoSuffix); fifo {
			return name + suffix + fifoSuffix
		}
		return cfg.QueueURL + suffix
	}
	return &broker{client: client, wait: cmp.Or(cfg.WaitTime, waitMax), queues: adapter.Names{
		Source: cfg.QueueURL, DeadLetter: cmp.Or(cfg.DeadLetterURL, sibling("-dead")), Parking: cmp.Or(cfg.ParkingURL, sibling("-parked")),
	}}
}

const (
	fifoSuffix   = ".fifo"
	waitMax      = 20 * time.Second
	batchMax     = 10
	retentionMax = 14 * 24 * time.Hour
	callTimeout  = 15 * time.Second
	// visibilityMin is the shortest visibility timeout that the adapter uses. A queue's own setting
	// can be 0, which would leave no time to extend the timeout.
	visibilityMin = 2 * time.Second
	// The range of concurrent receives during a backlog. Fifty fill a default batch in one round trip.
	receivesMin, receivesMax = 10, 50
)

type broker struct {
	client *awssqs.Client
	wait   time.Duration
	queues adapter.Names
	access adapter.Access
}

type queueSettings struct {
	retention, visibility time.Duration
	receiveLimit          int
	now                   time.Time // on the clock of SQS, rounded down to a second
}

func (b *broker) settings(ctx context.Context, url string) (queueSettings, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	out, err := b.client.GetQueueAttributes(ctx, &awssqs.GetQueueAttributesInput{QueueUrl: &url, AttributeNames: []types.QueueAttributeName{types.QueueAttributeNameAll}})
	if err != nil {
		return queueSettings{}, fmt.Errorf("read queue %s: %w", url, explain("GetQueueAttributes", url, err))
	}
	retention, err1 := strconv.Atoi(out.Attributes["MessageRetentionPeriod"])
	visibility, err2 := strconv.Atoi(out.Attributes["VisibilityTimeout"])
	s := queueSettings{retention: time.Duration(retention) * time.Second, visibility: max(time.Duration(visibility)*time.Second, visibilityMin), now: time.Now()}
	var redrive struct {
		MaxReceiveCount json.Number `json:"maxReceiveCount"` // a number or a string
	}
	if json.Unmarshal([]byte(out.Attributes["RedrivePolicy"]), &redrive) == nil {
		s.receiveLimit, _ = strconv.Atoi(redrive.MaxReceiveCount.String())
	}
	if now, ok := middleware.GetServerTime(out.ResultMetadata); ok && !now.IsZero() {
		s.now = now
	}
	return s, errors.Join(err1, err2)
}

func (b *broker) Inspect(ctx context.Context) (consumer.Settings, error) {
	if b.client == nil || b.queues.Source == "" || b.wait < time.Second || b.wait > waitMax {
		return consumer.Settings{}, consumer.ConfigError("sqs: the client and QueueURL are required, and WaitTime must be 1-20s")
	}
	errs := []error{b.queues.Check()}
	read := func(url string) queueSettings {
		s, err := b.settings(ctx, url)
		if _, missing := errors.AsType[*types.QueueDoesNotExist](err); missing {
			err = consumer.ConfigError("queue %s does not exist; create it with aws sqs create-queue, or set its URL in the Config", url)
		}
		errs = append(errs, err)
		return s
	}
	source, dead := read(b.queues.Source), read(b.queues.DeadLetter)
	read(b.queues.Parking)
	err := errors.Join(errs...)
	if err == nil {
		err = errors.Join(b.probeReceipts(ctx, b.queues.Source), b.probeReceipts(ctx, b.queues.Parking), b.probeSend(ctx, b.queues.DeadLetter), b.probeSend(ctx, b.queues.Parking))
	}
	if errors.Is(err, errDenied) {
		err = consumer.ConfigError("%w", err)
	}
	s := consumer.Settings{
		Topic: b.queues.Source, Replay: true, Order: consumer.OrderNone, Source: path.Base(b.queues.Source),
		Window:      2*source.retention + dead.retention + source.visibility,
		WindowBasis: "the queue's retention before and after one redrive + the dead-letter queue's retention + the visibility timeout",
	}
	if strings.HasSuffix(b.queues.Source, fifoSuffix) {
		s.Order = consumer.OrderPerKey
	}
	if err == nil && dead.retention < retentionMax {
		s.Warnings = []consumer.Warning{{Code: consumer.WarnDeadLettersExpire, Message: fmt.Sprintf(
			"queue %s deletes dead letters after %s; set its MessageRetentionPeriod to the maximum, %d", b.queues.DeadLetter, dead.retention, seconds(retentionMax))}}
	}
	return s, err
}

func (b *broker) Connect(ctx context.Context, sub consumer.Subscription) (consumer.Session, error) {
	if sub.DeadLetters {
		return b.connectReplay(ctx)
	}
	url := b.queues.From(sub)
	s, err := b.settings(ctx, url)
	if err != nil {
		return nil, err
	}
	return b.newSession(url, s), nil
}

func (b *broker) newSession(url string, s queueSettings) *session {
	return &session{broker: b, url: url, queueSettings: s, receipts: newReceipts(b.client, url)}
}

type session struct {
	*broker
	queueSettings
	url      string
	receipts *receipts
	filled   int // the requests of the last Fetch, if each has returned a full batch
}

func (s *session) Close(context.Context) error { return nil }

// Fetch receives at most ten messages per request. While there is a backlog, it sends
// several requests at once, and more of them each time.
func (s *session) Fetch(ctx context.Context, limit int, deliver func(consumer.Delivery)) error {
	requests, wait := 1, s.wait
	if s.filled > 0 && limit >= 2*batchMax {
		requests, wait = min(limit/batchMax, max(receivesMin, 2*s.filled), receivesMax), time.Second
	}
	s.filled = requests
	type response struct {
		messages []types.Message
		err      error
	}
	responses := make(chan response, requests)
	for range requests {
		go func() {
			messages, err := s.receive(ctx, min(limit, batchMax), wait)
			responses <- response{messages, err}
		}()
	}
	var errs []error
	for range requests {
		r := <-responses
		if errs = append(errs, r.err); len(r.messages) < min(limit, batchMax) {
			s.filled = 0
		}
		for i := range r.messages {
			deliver(s.delivery(&r.messages[i]))
		}
	}
	return errors.Join(errs...)
}

func (s *session) receive(ctx context.Context, limit int, wait time.Duration) ([]types.Message, error) {
	ctx, cancel := context.WithTimeout(ctx, wait+callTimeout)
	defer cancel()
	out, err := s.client.ReceiveMessage(ctx, &awssqs.ReceiveMessageInput{
		QueueUrl: &s.url, MaxNumberOfMessages: int32(limit), //nolint:gosec // at most batchMax
		WaitTimeSeconds: seconds(wait), VisibilityTimeout: seconds(s.visibility),
		MessageAttributeNames: []string{"All"}, MessageSystemAttributeNames: []types.MessageSystemAttributeName{types.MessageSystemAttributeNameAll},
	})
	if err = explain("ReceiveMessage", s.url, err); errors.Is(err, errDenied) {
		return nil, s.access.Denied(s.url, err)
	} else if err != nil {
		return nil, err
	}
	s.access.Granted(s.url)
	return out.Messages, nil
}

func seconds(d time.Duration) int32 { return int32((d + time.Second - 1) / time.Second) } //nolint:gosec // at most 14 days

func (s *session) delivery(m *types.Message) consumer.Delivery {
	attributes := unpack(m.MessageAttributes)
	headers := make(map[string]string, len(attributes))
	for name, a := range attributes {
		headers[name] = cmp.Or(aws.ToString(a.StringValue), string(a.BinaryValue))
	}
	d := consumer.Delivery{
		Message: consumer.Message{Topic: s.url, Key: m.Attributes["MessageGroupId"], Headers: headers, Body: []byte(aws.ToString(m.Body)), Raw: m},
		Receipt: receipt{s, m, attributes}, AckTimeout: s.visibility, Limit: s.receiveLimit, Position: aws.ToString(m.MessageId),
	}
	d.Count, _ = strconv.Atoi(m.Attributes["ApproximateReceiveCount"])
	if strings.HasSuffix(s.url, fifoSuffix) && strings.HasSuffix(s.queues.Source, fifoSuffix) { // a fair queue's groups are unordered
		d.OrderKey = d.Message.Key
	}
	return d
}

type receipt struct {
	session    *session
	message    *types.Message
	attributes attributeMap
}

func (r receipt) KeepAlive(ctx context.Context) error {
	return r.session.receipts.hide(ctx, r.message.ReceiptHandle, r.session.visibility)
}

func (r receipt) Release(ctx context.Context) error {
	return r.session.receipts.hide(ctx, r.message.ReceiptHandle, 0)
}

func (r receipt) Ack(ctx context.Context, _ *warifu.Stored) error {
	return r.session.receipts.remove(ctx, r.message.ReceiptHandle)
}

func (r receipt) Forward(ctx context.Context, to consumer.Destination, extra map[string]string) error {
	attributes := adapter.OriginalHeaders(r.attributes)
	if len(extra) == 0 && len(attributes) == len(r.attributes) {
		attributes = r.message.MessageAttributes // nothing changed, and re-encoding the attributes could enlarge them
	}
	attributes.add(extra)
	in := &awssqs.SendMessageInput{QueueUrl: new(r.session.queues.To(to)), MessageBody: r.message.Body, MessageAttributes: pack(attributes)}
	if group := r.message.Attributes["MessageGroupId"]; group != "" { // also on a standard queue, which it makes a fair queue
		in.MessageGroupId = &group
	}
	if strings.HasSuffix(*in.QueueUrl, fifoSuffix) {
		// With the original deduplication ID, SQS would drop a message that is parked again.
		in.MessageDeduplicationId = new(rand.Text())
		in.MessageGroupId = cmp.Or(in.MessageGroupId, r.message.MessageId)
	}
	_, err := r.session.client.SendMessage(ctx, in)
	// SQS has no error code specific to an oversized message, so treat each error below as "too
	// large". The consumer then retries with fewer headers. That also fixes another cause of these
	// errors: one header quotes the handler's error, which may contain characters that SQS forbids.
	response, ok := errors.AsType[*smithyhttp.ResponseError](err)
	if code := errorCode(err); code == "InvalidParameterValue" || code == "InvalidMessageContents" || ok && response.HTTPStatusCode() == http.StatusRequestEntityTooLarge {
		return adapter.TooLarge(err)
	}
	return explain("SendMessage", *in.QueueUrl, err)
}
