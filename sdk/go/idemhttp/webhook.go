package idemhttp

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/jsonptr"
)

// metaBodyVaries marks a delivery that was accepted with another body than its first
// attempt had. Later attempts will differ too.
const metaBodyVaries = "http-body-varies"

// Delivery is one webhook, or another message that is posted until it is accepted.
type Delivery struct {
	// ID is the sender's, Sender who sent it.
	ID, Sender string
	Header     http.Header
	Body       []byte
	// Grant has the fence.
	Grant warifu.Grant
}

// ReceiverConfig is what NewReceiver takes. All but the defaults is required.
type ReceiverConfig struct {
	Backend Backend
	// Consumer is the receiver's name in Warifu.
	Consumer string
	// Sender checks who sent the request, by its signature for one, and names the
	// sender: IDs of different senders are different events. An error, or an empty
	// name, is answered 403; its text goes to the log.
	Sender func(r *http.Request, body []byte) (string, error)
	// ID finds the delivery's ID, the same on every redelivery.
	ID Extractor
	// Webhook replaces Sender and ID with a preset, such as [StripeWebhook].
	Webhook *Webhook
	// Handle acts on a delivery, with the meaning of errors that [warifu.Handler]
	// has: nil and warifu.Reject are accepted, now and when it comes again;
	// warifu.Retryable runs again; anything else is left to the consumer's policy.
	Handle func(ctx context.Context, d Delivery) error

	// Fingerprint is what must be the same in every delivery: choose one without
	// fields that count or date the tries, or [IDOnly], which a Webhook uses. By default
	// the body may change until a delivery is accepted. If the first body was accepted,
	// another one under its ID is rejected as a different event.
	Fingerprint Fingerprint
	// RequestBytesMax, ProblemBase, Logger and Lease are as in [Config].
	RequestBytesMax int64
	ProblemBase     string
	Logger          *slog.Logger
	Lease           time.Duration
}

// Receiver answers deliveries: 200 with {"id":…,"accepted":true} when the sender
// may stop, for the first one and each repetition alike, and a problem with the
// same ID and "accepted":false when it is to try again or to look into it. Senders
// check it with [Accepted].
type Receiver struct {
	c        ReceiverConfig
	relaxed  bool         // the default fingerprint is in use
	errorLog *slog.Logger // for what only the developer can fix
}

// NewReceiver checks the configuration and reports all that is wrong with it.
func NewReceiver(c ReceiverConfig) (*Receiver, error) {
	v := &Receiver{errorLog: or(c.Logger, slog.Default())}
	if c.Webhook != nil {
		if err := c.Webhook.check(); err != nil {
			return nil, fmt.Errorf("idemhttp: receiver: %w", err)
		}
		if c.Sender != nil || !c.ID.unset() {
			return nil, errors.New("idemhttp: receiver: Webhook cannot be combined with Sender or ID")
		}
		c.Sender, c.ID = c.Webhook.sender, c.Webhook.id
		if c.Fingerprint.unset() {
			c.Fingerprint = IDOnly()
		}
	}
	v.relaxed = c.Fingerprint.unset()
	filled := Config{
		Backend: c.Backend, Consumer: c.Consumer, Key: c.ID, Fingerprint: c.Fingerprint, Lease: c.Lease,
		RequestBytesMax: c.RequestBytesMax, ProblemBase: c.ProblemBase, Logger: c.Logger,
		Principal: func(*http.Request) (string, error) { return "", nil }, // Sender has its place
	}
	filled.fill()
	err := filled.validate()
	if err == nil {
		c.Fingerprint, c.RequestBytesMax, c.ProblemBase, c.Logger = filled.Fingerprint, filled.RequestBytesMax, filled.ProblemBase, filled.Logger
	}
	if c.Sender == nil {
		err = errors.Join(err, errors.New("a Sender is missing: IDs of different senders must stay apart"))
	}
	if idErr := c.ID.check(); idErr != nil {
		err = errors.Join(err, fmt.Errorf("ID: %w", idErr))
	}
	if c.Handle == nil {
		err = errors.Join(err, errors.New("a Handle function is missing"))
	}
	if err != nil {
		return nil, fmt.Errorf("idemhttp: receiver: %w", err)
	}
	v.c = c
	return v, nil
}

// ServeHTTP takes one delivery.
func (v *Receiver) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		w.Header().Set("Allow", http.MethodPost)
		w.WriteHeader(http.StatusMethodNotAllowed)
		return
	}
	d, event, p, err := v.read(w, r)
	if p != nil {
		if p == &internal {
			v.logFailure(r.Context(), p, err)
		}
		v.refuse(w, p, d.ID, err, 0)
		return
	}
	ctx, begin, end := detached(r)
	defer end()
	ran, differs := false, false
	var opts []warifu.ClaimOption
	if v.c.Lease > 0 {
		opts = append(opts, warifu.WithLease(v.c.Lease))
	}
	result, err := doRelaxed(ctx, v.c.Backend, event, &differs, func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
		if !ran && !begin() {
			return warifu.Completion{}, warifu.Retryable(context.Cause(r.Context()))
		}
		ran = true
		d.Grant = g
		var done warifu.Completion
		if differs {
			done.Metadata = map[string]string{metaBodyVaries: "true"}
		}
		return done, v.c.Handle(ctx, d)
	}, opts)
	if differs && result.Replayed && result.Metadata[metaBodyVaries] == "" {
		result, err = warifu.Result{}, warifu.ErrMismatch
	}
	if result.Accepted {
		writeAccepted(w, d.ID)
		return
	}
	p, after := refusal(err)
	if ran { // whatever the handler's error says of other events
		if p = &outcomeUnknown; warifu.IsRetryable(err) {
			p = &unavailable
		}
	}
	v.logFailure(ctx, p, err)
	v.refuse(w, p, d.ID, nil, after)
}

func (v *Receiver) logFailure(ctx context.Context, p *problem, err error) {
	logger := v.c.Logger
	if p == &internal {
		logger = v.errorLog
	}
	logger.WarnContext(ctx, "idemhttp: a delivery was not accepted", "consumer", v.c.Consumer, "problem", p.slug, "error", err)
}

// read finds out which delivery it is.
func (v *Receiver) read(w http.ResponseWriter, r *http.Request) (Delivery, warifu.Event, *problem, error) {
	d := Delivery{Header: r.Header}
	none := warifu.Event{}
	body, p, err := readBody(w, r, v.c.RequestBytesMax)
	if p != nil {
		return d, none, p, err
	}
	d.Body = body
	if d.Sender, err = v.c.Sender(r, body); err != nil || d.Sender == "" {
		v.c.Logger.WarnContext(r.Context(), "idemhttp: a delivery without a sender", "error", err)
		return d, none, &callerUnknown, nil
	}
	if d.ID, err = v.c.ID.extract(r, body); err != nil {
		return d, none, keyProblem(err), err
	}
	content, err := v.c.Fingerprint.Content(r, body)
	if err != nil {
		return d, none, &bodyInvalid, err
	}
	digests := []warifu.Digest{requestDigest(v.c.Fingerprint.Scheme, "", "", content)}
	if v.relaxed {
		digests = append(digests, requestDigest(schemeIDOnly, "", "", nil))
	}
	return d, warifu.Event{Consumer: v.c.Consumer, ID: EventID(d.Sender, "", "", d.ID), Digests: digests}, nil, nil
}

func (v *Receiver) refuse(w http.ResponseWriter, p *problem, id string, why error, after time.Duration) {
	detail := ""
	if why != nil && p != &internal {
		detail = why.Error()
	}
	d := p.in(v.c.ProblemBase, false, detail)
	no := false
	d.ID, d.Accepted = id, &no
	p.write(w, &d, after)
}

// writeAccepted says the same to the first delivery and to each later one.
func writeAccepted(w http.ResponseWriter, id string) {
	body, err := json.Marshal(struct {
		ID       string `json:"id"`
		Accepted bool   `json:"accepted"`
	}{id, true})
	if err != nil { // it has nothing that cannot be written
		panic(err)
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	writeWhole(w, http.StatusOK, body)
}

// ErrNoProof is of a response that says nothing about the delivery that can be relied on.
// Send it again.
var ErrNoProof = errors.New("the response is no proof that the delivery was accepted")

// answerBytesMax bounds what Accepted reads.
const answerBytesMax = 64 << 10

// The members of an answer.
var (
	pathID       = []string{"id"}
	pathAccepted = []string{"accepted"}
)

// Accepted reports whether a response proves that the delivery with this ID was
// accepted, so that its sender may stop. Only a 2xx whose JSON body names the same
// ID as a string and has "accepted" as the boolean true is proof: a status alone,
// "true", 1, or the answer to another delivery are none. False without an error is
// the receiver's own word that it has not accepted; after [ErrNoProof] nothing is
// known. In both cases the delivery is sent again. It reads the body, and leaves
// closing it to its caller.
func Accepted(resp *http.Response, id string) (bool, error) {
	body, err := io.ReadAll(io.LimitReader(resp.Body, answerBytesMax+1))
	switch {
	case err != nil:
		return false, fmt.Errorf("%w: read: %w", ErrNoProof, err)
	case len(body) > answerBytesMax:
		return false, fmt.Errorf("%w: it is longer than %d bytes", ErrNoProof, answerBytesMax)
	case id == "":
		return false, fmt.Errorf("%w: the delivery has no ID", ErrNoProof)
	}
	about, _, err := jsonptr.Lookup(body, pathID)
	if err != nil {
		return false, fmt.Errorf("%w: status %d: %w", ErrNoProof, resp.StatusCode, err)
	}
	if text, ok := about.(string); !ok || text != id {
		return false, fmt.Errorf("%w: status %d, and the ID is not the delivery's", ErrNoProof, resp.StatusCode)
	}
	said, _, err := jsonptr.Lookup(body, pathAccepted)
	accepted, ok := said.(bool)
	switch {
	case err != nil:
		return false, fmt.Errorf("%w: status %d: %w", ErrNoProof, resp.StatusCode, err)
	case !ok:
		return false, fmt.Errorf("%w: status %d, and accepted is not a boolean", ErrNoProof, resp.StatusCode)
	case accepted && (resp.StatusCode < 200 || resp.StatusCode > 299):
		return false, fmt.Errorf("%w: accepted, with status %d", ErrNoProof, resp.StatusCode)
	}
	return accepted, nil
}
