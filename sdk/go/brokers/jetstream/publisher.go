package jetstream

import (
	"context"
	"errors"
	"net/http"

	"github.com/nats-io/nats.go"
	natsjs "github.com/nats-io/nats.go/jetstream"

	"github.com/warifu/warifu/sdk/go/internal/adapter"
	"github.com/warifu/warifu/sdk/go/outbox"
)

// NewPublisher returns an outbox publisher that waits for the stream's acknowledgement.
// The topic is the subject, and the event ID is the Nats-Msg-Id.
func NewPublisher(js natsjs.JetStream) outbox.Publisher {
	return outbox.PublisherFunc(func(ctx context.Context, messages []outbox.Message) []error {
		return adapter.PublishEach(messages, func(m *outbox.Message) error {
			msg := &nats.Msg{Subject: m.Topic, Header: nats.Header{}, Data: m.Body}
			for name, value := range adapter.Headers(m, true) {
				msg.Header.Set(name, value)
			}
			_, err := js.PublishMsg(ctx, msg, natsjs.WithMsgID(m.ID))
			if errors.Is(err, natsjs.ErrNoStreamResponse) {
				// A stream that has no leader gives the same error as a missing one.
				if _, lookup := js.StreamNameBySubject(ctx, m.Topic); errors.Is(lookup, natsjs.ErrStreamNotFound) {
					return err
				}
			}
			return classify(err)
		})
	})
}

func classify(err error) error {
	api, answered := errors.AsType[*natsjs.APIError](err)
	switch {
	case errors.Is(err, nats.ErrMaxPayload), errors.Is(err, nats.ErrBadSubject), errors.Is(err, nats.ErrBadHeaderMsg):
		return adapter.Poison(err)
	case err == nil, answered && api.Code < http.StatusInternalServerError:
		return err
	}
	return adapter.Unavailable(err)
}
