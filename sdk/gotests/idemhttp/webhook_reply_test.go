package idemhttp_test

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"strings"
	"testing"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

var errSignature = errors.New("wrong signature")

// responder is a receiver whose handler chooses the reply.
type responder struct {
	*idemhttp.Receiver
	config idemhttp.ReceiverConfig
	reply  idemhttp.Reply
	err    error
	seen   []idemhttp.Delivery
}

func newResponder(t *testing.T, b idemhttp.Backend, change func(*idemhttp.ReceiverConfig)) *responder {
	t.Helper()
	r := &responder{reply: idemhttp.Reply{ContentType: "text/plain", Body: []byte("done")}}
	c := idemhttp.ReceiverConfig{
		Backend: b, Consumer: consumer, ID: idemhttp.FormField("Sid"), Logger: slog.New(slog.DiscardHandler),
		Sender: func(r *http.Request, _ []byte) (string, error) {
			if r.Header.Get("X-Forged") != "" {
				return "", errSignature
			}
			return "sender", nil
		},
		Respond: func(_ context.Context, d idemhttp.Delivery) (idemhttp.Reply, error) {
			r.seen = append(r.seen, d)
			return r.reply, r.err
		},
	}
	if change != nil {
		change(&c)
	}
	r.config = c
	var err error
	if r.Receiver, err = idemhttp.NewReceiver(c); err != nil {
		t.Fatal(err)
	}
	return r
}

// want sends a delivery, and checks the response and the number of runs so far.
func (r *responder) want(t *testing.T, status int, body string, runs int) http.Header {
	t.Helper()
	w := post(r, "/hooks", "Sid=SM1")
	if w.Code != status || w.Body.String() != body || len(r.seen) != runs {
		t.Fatalf("got %d %.80q after %d runs, want %d %.80q after %d", w.Code, w.Body, len(r.seen), status, body, runs)
	}
	return w.Header()
}

// extractorOf reads the ID from the fields: JSON pointers if they start with "/", else form fields.
func extractorOf(fields []string) idemhttp.Extractor {
	switch {
	case len(fields) > 1:
		return idemhttp.Composite(extractorOf(fields[:1]), extractorOf(fields[1:]))
	case strings.HasPrefix(fields[0], "/"):
		return idemhttp.JSONPointer(fields[0])
	}
	return idemhttp.FormField(fields[0])
}

func TestDeliveryIDsMatchTheVectors(t *testing.T) {
	t.Parallel()
	client := warifutest.NewServer(t).Client()
	problems := map[string]*problem{keyMissing.slug: &keyMissing, keyInvalid.slug: &keyInvalid}
	for _, v := range readWebhookVectors(t).IDs {
		t.Run(v.Name, func(t *testing.T) {
			for _, optional := range []bool{false, true} {
				r := newResponder(t, client, func(c *idemhttp.ReceiverConfig) {
					c.ID, c.Optional, c.Fingerprint = extractorOf(v.Fields), optional, idemhttp.IDOnly()
				})
				w := post(r, "/hooks", v.Body, withHeader("Content-Type", v.Type))
				// A vector's Problem applies, except that an optional ID may be absent (NoID).
				if v.Problem != "" && (!optional || !v.NoID) {
					wantProblem(t, w, problems[v.Problem])
				} else if got := w.Header().Get(headerEventID); w.Body.String() != "done" || got != v.EventID {
					t.Errorf("optional %t: event ID %q, want %q: %s", optional, got, v.EventID, w.Body)
				}
			}
		})
	}
}

func TestRepliesAreStoredAsInTheVectors(t *testing.T) {
	t.Parallel()
	for _, v := range readWebhookVectors(t).Replies {
		t.Run(v.Name, func(t *testing.T) {
			client := warifutest.NewServer(t).Client()
			r := newResponder(t, client, nil)
			r.reply = idemhttp.Reply{Status: v.Reply.Status, ContentType: v.Reply.Type, Body: []byte(v.Reply.Body)}
			for range 2 {
				if got := r.want(t, v.Status, v.Reply.Body, 1).Get("Content-Type"); got != v.Type {
					t.Errorf("content type %q, want %q", got, v.Type)
				}
			}
			record, err := client.Lookup(t.Context(), consumer, idemhttp.EventID("sender", "", "", "SM1"))
			if s := record.Stored; err != nil || string(s.Body) != v.Reply.Body || s.ContentType != v.Type || !maps.Equal(s.Metadata, v.Metadata) {
				t.Errorf("stored result = %+v, %v; want the vector's body, content type and metadata", s, err)
			}
		})
	}
}

func TestOnlyASuccessfulReplyIsStored(t *testing.T) {
	t.Parallel()
	r := newResponder(t, warifutest.NewServer(t).Client(), nil)
	for i, status := range []int{302, 400, 404, 200} {
		r.reply.Status = status
		r.want(t, status, "done", i+1)
	}
	r.reply = idemhttp.Reply{Body: []byte("other")}
	r.want(t, http.StatusOK, "done", 4)
}

func TestAServerErrorReplyLeavesTheOutcomeUnknown(t *testing.T) {
	t.Parallel()
	r := newResponder(t, warifutest.NewServer(t).Client(), nil)
	r.reply.Status = http.StatusBadGateway
	r.want(t, http.StatusBadGateway, "done", 1)
	wantProblem(t, post(r, "/hooks", "Sid=SM1"), &inFlight)
	r.reply.Status = http.StatusContinue
	wantProblem(t, post(r, "/hooks", "Sid=SM2"), &outcomeUnknown)
}

func TestASuccessThatIsNotStoredIsNotSent(t *testing.T) {
	t.Parallel()
	wantProblem(t, post(newResponder(t, completionLosingBackend(warifu.ErrUnavailable), nil), "/hooks", "Sid=SM1"), &outcomeUnknown)
}

func TestAnOversizedReplyIsSentOnce(t *testing.T) {
	t.Parallel()
	r := newResponder(t, warifutest.NewServer(t).Client(), nil)
	large := strings.Repeat("x", 256<<10+1) // over a consumer's default result limit
	r.reply = idemhttp.Reply{Status: http.StatusCreated, ContentType: "text/xml", Body: []byte(large)}
	r.want(t, http.StatusCreated, large, 1)
	if h := r.want(t, http.StatusCreated, "", 1); h.Get(headerOmitted) != "TOO_LARGE" || h.Get("Content-Type") != "" {
		t.Errorf("replayed headers = %v, want the body marked TOO_LARGE and no Content-Type", h)
	}
}

// The confirmation is the receiver's default response. It is sent for a delivery that a handler
// without replies completed, and for a rejected one.
func TestARecordWithoutAReplyGetsTheConfirmation(t *testing.T) {
	t.Parallel()
	client := warifutest.NewServer(t).Client()
	const confirmation = `{"id":"SM1","accepted":true}`
	newResponder(t, client, func(c *idemhttp.ReceiverConfig) {
		c.Respond, c.Handle = nil, func(context.Context, idemhttp.Delivery) error { return nil }
	}).want(t, http.StatusOK, confirmation, 0)
	newResponder(t, client, nil).want(t, http.StatusOK, confirmation, 0)

	r := newResponder(t, warifutest.NewServer(t).Client(), nil)
	r.err = warifu.Reject(warifu.Completion{Body: []byte("private"), Metadata: map[string]string{metaStatus: "200"}})
	r.want(t, http.StatusOK, confirmation, 1)
	r.want(t, http.StatusOK, confirmation, 1)
}

func TestAReplyIsReplayedAfterTheBodyHasVaried(t *testing.T) {
	t.Parallel()
	r := newResponder(t, warifutest.NewServer(t).Client(), nil)
	r.reply.Status = http.StatusNotFound
	wantStatus(t, post(r, "/hooks", "Sid=SM1&Try=1"), http.StatusNotFound)
	r.reply.Status = http.StatusOK
	wantStatus(t, post(r, "/hooks", "Sid=SM1&Try=2"), http.StatusOK)
	r.want(t, http.StatusOK, "done", 2)
}

// With Optional, such a request runs unprotected: without a claim or deduplication.
func TestAnAuthenticRequestWithoutAnIDRunsEveryTime(t *testing.T) {
	t.Parallel()
	noClaims := backendFunc(func(context.Context, warifu.Event, warifu.Handler) (warifu.Result, error) {
		t.Error("the request was claimed")
		return warifu.Result{}, warifu.ErrUnavailable
	})
	r := newResponder(t, noClaims, func(c *idemhttp.ReceiverConfig) { c.ID, c.Optional = idemhttp.FormField("Other"), true })
	wantProblem(t, post(r, "/hooks", "Sid=SM1", withHeader("X-Forged", "1")), &callerUnknown)
	r.want(t, http.StatusOK, "done", 1)
	r.want(t, http.StatusOK, "done", 2)
	if d := r.seen[0]; d.ID != "" || d.Sender != "sender" || !d.Grant.Unprotected {
		t.Errorf("delivery = %+v, want the sender, no ID and an unprotected grant", d)
	}
	r.reply.Status = http.StatusNotFound
	r.want(t, http.StatusNotFound, "done", 3)
	r.err = warifu.Reject(warifu.Completion{})
	r.want(t, http.StatusOK, `{"id":"","accepted":true}`, 4)
	r.err = warifu.Retryable(errSignature)
	wantProblem(t, post(r, "/hooks", ""), &unavailable)
	r.err = errSignature
	if d := wantProblem(t, post(r, "/hooks", ""), &outcomeUnknown); d.Detail != "" {
		t.Errorf("the sender sees the handler's error: %s", d.Detail)
	}
}

func TestABadSignatureGetsTheChosenReply(t *testing.T) {
	t.Parallel()
	r := newResponder(t, grantAll, func(c *idemhttp.ReceiverConfig) { c.BadSignature = &idemhttp.Reply{Status: http.StatusUnauthorized} })
	if w := post(r, "/hooks", "Sid=SM1", withHeader("X-Forged", "1")); w.Code != http.StatusUnauthorized || w.Body.Len() != 0 {
		t.Errorf("a forgery got %d %q, want 401 without a body", w.Code, w.Body)
	}
	if w := post(r, "/hooks", "Other=1"); w.Code != http.StatusBadRequest {
		t.Errorf("an authentic request without an ID got %d, want 400", w.Code)
	}
	r.want(t, http.StatusOK, "done", 1)
}

func TestContradictoryReceiverSettingsAreRefused(t *testing.T) {
	t.Parallel()
	valid := newResponder(t, completionLosingBackend(nil), nil).config
	for name, change := range map[string]func(*idemhttp.ReceiverConfig){
		"two handlers": func(c *idemhttp.ReceiverConfig) {
			c.Handle = func(context.Context, idemhttp.Delivery) error { return nil }
		},
		"no field name":           func(c *idemhttp.ReceiverConfig) { c.ID = idemhttp.FormField("") },
		"a success for a forgery": func(c *idemhttp.ReceiverConfig) { c.BadSignature = &idemhttp.Reply{} },
		"an invalid status":       func(c *idemhttp.ReceiverConfig) { c.BadSignature = &idemhttp.Reply{Status: 600} },
		"a preset without IDs": func(c *idemhttp.ReceiverConfig) {
			c.Sender, c.ID, c.Webhook, c.Optional = nil, idemhttp.Extractor{}, idemhttp.StripeWebhook("secret"), true
		},
	} {
		c := valid
		change(&c)
		if _, err := idemhttp.NewReceiver(c); err == nil {
			t.Errorf("%s: NewReceiver succeeded, want an error", name)
		}
	}
}
