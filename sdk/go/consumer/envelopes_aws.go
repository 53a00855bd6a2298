package consumer

import (
	"errors"
	"maps"

	"github.com/warifu/warifu/sdk/go/internal/jsonptr"
)

// SNS reads Amazon SNS notifications. It takes the event ID from "MessageId", the event time from
// "Timestamp", and the digest from "Message". With SNS raw message delivery the digest is the same,
// but there is no time or ID, so read the ID from the payload with [Envelope.InnerID].
func SNS() Envelope {
	return Envelope{scheme: "sns-sha256.v1", open: func(m *Message) (parsedEnvelope, error) {
		parsed, _ := openSNS(m, jsonptr.ParseObject(m.Body))
		return parsed, nil
	}}
}

// openSNS unwraps an SNS notification, and returns any other message unchanged.
func openSNS(m *Message, body jsonptr.Object) (parsed parsedEnvelope, wrapped bool) {
	parsed.inner = *m
	if body.Text("Type") != "Notification" || body.Text("TopicArn") == "" || !body.IsString("Message") {
		return parsed, false
	}
	parsed.id, parsed.time = body.Text("MessageId"), body.Text("Timestamp")
	parsed.inner.Body, parsed.inner.Headers = []byte(body.Text("Message")), map[string]string{}
	maps.Copy(parsed.inner.Headers, m.Headers)
	for name, attribute := range jsonptr.ParseObject(body["MessageAttributes"]) {
		parsed.inner.Headers[name] = jsonptr.ParseObject(attribute).Text("Value")
	}
	return parsed, true
}

// withoutSNS removes an SNS envelope, if there is one, and parses the remaining body.
func withoutSNS(m *Message) (Message, jsonptr.Object) {
	body := jsonptr.ParseObject(m.Body)
	parsed, wrapped := openSNS(m, body)
	if wrapped {
		body = jsonptr.ParseObject(parsed.inner.Body)
	}
	return parsed.inner, body
}

// EventBridge reads Amazon EventBridge events, which may be wrapped in an SNS notification. It
// takes the event ID from "id", the event time from "time", and the payload from "detail".
//
// The digest covers "account", "source", "detail-type" and "detail", so an event resent from an
// EventBridge archive keeps its digest. Its "id" may change, so to deduplicate it, read the ID from
// the payload with [Envelope.InnerID].
func EventBridge() Envelope {
	return Envelope{scheme: "eventbridge-sha256.v1", open: func(m *Message) (parsedEnvelope, error) {
		inner, body := withoutSNS(m)
		if !body.IsString("source") || !body.IsString("detail-type") || body["detail"] == nil {
			return parsedEnvelope{}, errors.New("the body is not an EventBridge event with source, detail-type and detail; make the rule send the whole event")
		}
		inner.Body = body["detail"]
		attributes := []string{body.Text("account"), body.Text("source"), body.Text("detail-type")}
		return parsedEnvelope{id: body.Text("id"), time: body.Text("time"), attributes: attributes, inner: inner}, nil
	}}
}
