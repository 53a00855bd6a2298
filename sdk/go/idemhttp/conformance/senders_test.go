package main

import (
	"context"
	"crypto/hmac"
	"crypto/sha1"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/slack-go/slack"
	twilio "github.com/twilio/twilio-go/client"

	"github.com/warifu/warifu/internal/devclient"
	"github.com/warifu/warifu/sdk/go/idemhttp"
)

// The senders' Go libraries only verify, so these tests compute the signatures that they check.

const authToken = "secret"

// deliverTo returns the content type and body of a 200, and only the status of any other response.
func deliverTo(receiver http.Handler, target, body string, header http.Header) string {
	r := httptest.NewRequest(http.MethodPost, target, strings.NewReader(body))
	r.Header = header
	w := httptest.NewRecorder()
	receiver.ServeHTTP(w, r)
	if w.Code != http.StatusOK {
		return strconv.Itoa(w.Code)
	}
	return fmt.Sprintf("%s %s", w.Header().Get("Content-Type"), w.Body)
}

// docs/reference/webhooks.md quotes this receiver.
func TestTwilioGetsTwiML(t *testing.T) {
	t.Parallel()
	client := devclient.New(t)
	validator := twilio.NewRequestValidator(authToken)
	receiver, err := idemhttp.NewReceiver(idemhttp.ReceiverConfig{
		Backend: client, Consumer: "sms", ID: idemhttp.FormField("MessageSid"),
		Sender: func(r *http.Request, body []byte) (string, error) {
			if !validator.ValidateBody("https://shop.example"+r.RequestURI, body, r.Header.Get("X-Twilio-Signature")) {
				return "", errors.New("wrong signature")
			}
			return "twilio", nil
		},
		Respond: func(context.Context, idemhttp.Delivery) (idemhttp.Reply, error) {
			return idemhttp.Reply{ContentType: "text/xml", Body: []byte("<Response/>")}, nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	mac := hmac.New(sha1.New, []byte(authToken))
	mac.Write([]byte("https://shop.example/sms?shop=1" + "Body" + "a b" + "MessageSid" + "SM1"))
	header := http.Header{"X-Twilio-Signature": {base64.StdEncoding.EncodeToString(mac.Sum(nil))}}
	// The signature covers the last two requests only. The fourth is a duplicate.
	for _, c := range []struct{ target, body, want string }{
		{"/sms?shop=1", "MessageSid=SM1&Body=forged", "403"},
		{"/sms?shop=2", "MessageSid=SM1&Body=a+b", "403"},
		{"/sms?shop=1", "MessageSid=SM1&Body=a+b", "text/xml <Response/>"},
		{"/sms?shop=1", "MessageSid=SM1&Body=a+b", "text/xml <Response/>"},
	} {
		if got := deliverTo(receiver, c.target, c.body, header); got != c.want {
			t.Errorf("%s %s: got %q, want %q", c.target, c.body, got, c.want)
		}
	}
	if record, err := client.Lookup(t.Context(), "sms", idemhttp.EventID("twilio", "", "", "SM1")); err != nil || record.Attempt != 1 {
		t.Errorf("Lookup: attempt %d, %v; want a single attempt", record.Attempt, err)
	}
}

func verifySlack(r *http.Request, body []byte) (string, error) {
	verifier, err := slack.NewSecretsVerifier(r.Header, authToken)
	if err != nil {
		return "", err
	}
	if _, err := verifier.Write(body); err != nil {
		return "", err
	}
	return "slack", verifier.Ensure()
}

func TestSlackEventsRunOnceAndCommandsEveryTime(t *testing.T) {
	t.Parallel()
	runs := 0
	receiver, err := idemhttp.NewReceiver(idemhttp.ReceiverConfig{
		Backend: devclient.New(t), Consumer: "slack", Sender: verifySlack,
		ID: idemhttp.JSONPointer("/event_id"), Optional: true,
		Respond: func(context.Context, idemhttp.Delivery) (idemhttp.Reply, error) {
			runs++
			return idemhttp.Reply{ContentType: "text/plain", Body: []byte(strconv.Itoa(runs))}, nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	const json, form = "application/json", "application/x-www-form-urlencoded"
	// The number in a reply counts the handler's runs. Only a request with an event_id is deduplicated.
	for i, c := range []struct{ secret, contentType, body, want string }{
		{"wrong", form, "command=%2Fhelp", "403"},
		{authToken, json, `{"type":"url_verification","challenge":"c"}`, "text/plain 1"},
		{authToken, form, "command=%2Fhelp", "text/plain 2"},
		{authToken, form, "command=%2Fhelp", "text/plain 3"},
		{authToken, json, `{"event_id":"Ev1"}`, "text/plain 4"},
		{authToken, json, `{"event_id":"Ev1"}`, "text/plain 4"},
	} {
		timestamp := strconv.FormatInt(time.Now().Unix()-int64(i), 10)
		mac := hmac.New(sha256.New, []byte(c.secret))
		mac.Write([]byte("v0:" + timestamp + ":" + c.body))
		header := http.Header{
			"Content-Type": {c.contentType}, "X-Slack-Request-Timestamp": {timestamp},
			"X-Slack-Signature": {"v0=" + hex.EncodeToString(mac.Sum(nil))},
		}
		if got := deliverTo(receiver, "/slack/events", c.body, header); got != c.want {
			t.Errorf("%d: got %q, want %q", i, got, c.want)
		}
	}
}
