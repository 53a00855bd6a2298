package idemhttp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/jsonptr"
	"github.com/warifu/warifu/sdk/go/internal/observe"
)

// metaBodyVaries is a metadata key of the stored result. It is set if the sender changed the body
// between its first try and the one that was accepted. Later redeliveries are then accepted as
// duplicates even if their bodies differ too.
const metaBodyVaries = "http-body-varies"

// Delivery is a webhook request, or any other message that is resent until it is accepted.
type Delivery struct {
	// ID is the ID that the sender assigned, or "" if it is optional and missing. Sender identifies
	// the sender.
	ID, Sender string
	Header     http.Header
	Body       []byte
	// Grant includes the fencing token.
	Grant warifu.Grant
}

// ReceiverConfig configures a [Receiver]. It needs Backend, Consumer, either Handle or Respond,
// and either Webhook or both Sender and ID.
type ReceiverConfig struct {
	Backend Backend
	// Consumer is the receiver's consumer name in Warifu.
	Consumer string
	// Sender authenticates the request, for example by its signature, and returns the
	// sender's name. Each sender's IDs are deduplicated separately. If it returns an error or
	// an empty name, the response is 403 and the error is logged.
	Sender func(r *http.Request, body []byte) (string, error)
	// BadSignature replaces that 403, also with Webhook. Its status must be 400-599. Xero, for example,
	// tests for &Reply{Status: 401}.
	BadSignature *Reply
	// ID extracts the delivery's ID, which must be the same on every redelivery.
	ID Extractor
	// Optional passes an authentic request without an ID to the handler, without deduplication. Its
	// grant is unprotected, and a [Transactional] backend starts no transaction for it. A form or an
	// empty body has no ID at a JSON pointer. A malformed ID is still rejected.
	Optional bool
	// Webhook replaces Sender and ID with a preset, such as [StripeWebhook].
	Webhook *Webhook
	// Handle processes a delivery. Its errors mean the same as those of a [warifu.Handler].
	// After nil or warifu.Reject, the delivery and its redeliveries are accepted. After
	// warifu.Retryable, a redelivery runs Handle again. After any other error, the consumer's
	// policy applies when the lease expires.
	Handle func(ctx context.Context, d Delivery) error
	// Respond replaces Handle, and also chooses the [Reply]. Its errors mean the same. A delivery
	// that was accepted without a reply, for example by warifu.Reject, gets the default one.
	Respond func(ctx context.Context, d Delivery) (Reply, error)

	// Fingerprint defines what must be identical in every redelivery. Exclude attempt counters and
	// timestamps, or use [IDOnly], as the Webhook presets do. By default the body may change until
	// a delivery is accepted. If the accepted body equals the first try's, a different body with
	// the same ID is rejected from then on.
	Fingerprint Fingerprint
	// Logger receives rejected deliveries and the retention warning. Default: slog.Default.
	Logger *slog.Logger

	// These fields are as in [Config].
	RequestBytesMax int64
	ProblemBase     string
	BodyBudget      *BodyBudget
	Route           func(r *http.Request) string
	OmitKey         bool
	Lease           time.Duration
	Recoveries      []warifu.ClaimOption
}

// Receiver is an HTTP handler that deduplicates webhook deliveries. By default it responds to an
// accepted delivery and to its duplicates with 200 and {"id":…,"accepted":true}. Otherwise
// it sends a problem response with the ID and "accepted":false. Senders can check the
// response with [Accepted].
//
// A permanently rejected delivery counts as accepted. The receiver never responds with 410, which
// can make a sender disable the endpoint. The response names the delivery, because a gateway in
// front could respond with 200 by itself.
type Receiver struct {
	cfg                ReceiverConfig
	defaultFingerprint bool
	backend            *inFlightGuard
	endpoint           *webhookEndpoint
}

// NewReceiver returns a Receiver, or an error that lists the invalid settings in c.
func NewReceiver(c ReceiverConfig) (*Receiver, error) {
	rc := &Receiver{}
	if c.Webhook != nil {
		if err := c.Webhook.check(); err != nil {
			return nil, fmt.Errorf("idemhttp: receiver: %w", err)
		}
		if c.Sender != nil || !c.ID.unset() || c.Optional {
			return nil, errors.New("idemhttp: receiver: Webhook cannot be combined with Sender or ID, or with Optional")
		}
		c.Sender, c.ID = c.Webhook.sender, c.Webhook.id
	}
	rc.defaultFingerprint = c.Fingerprint.unset() && c.Webhook == nil
	filled := Config{
		Backend: c.Backend, Consumer: c.Consumer, Key: c.ID, Fingerprint: c.Fingerprint, Lease: c.Lease,
		RequestBytesMax: c.RequestBytesMax, ProblemBase: c.ProblemBase, Webhook: c.Webhook, BodyBudget: c.BodyBudget, OmitKey: c.OmitKey,
	}
	if c.Webhook == nil {
		filled.Principal = func(*http.Request) (string, error) { return "", nil } // unused, but validate requires it
	}
	filled.setDefaults()
	err := filled.validate()
	if err == nil {
		c.Fingerprint, c.RequestBytesMax, c.ProblemBase = filled.Fingerprint, filled.RequestBytesMax, filled.ProblemBase
	}
	if c.Sender == nil {
		err = errors.Join(err, errors.New("a Sender function is missing: it is required to scope IDs to each sender"))
	}
	if idErr := c.ID.check(); idErr != nil {
		err = errors.Join(err, fmt.Errorf("ID: %w", idErr))
	}
	if c.Handle == nil && c.Respond == nil {
		err = errors.Join(err, errors.New("a Handle function is missing"))
	}
	if c.Handle != nil && c.Respond != nil {
		err = errors.Join(err, errors.New("the functions Handle and Respond cannot be combined"))
	}
	if bad := c.BadSignature; bad != nil && (bad.Status < http.StatusBadRequest || bad.Status > statusMax) {
		err = errors.Join(err, fmt.Errorf("the status of BadSignature must be 400-599, not %d", bad.Status))
	}
	if err != nil {
		return nil, fmt.Errorf("idemhttp: receiver: %w", err)
	}
	rc.cfg, rc.backend = c, newInFlightGuard(c.Backend, 0)
	rc.endpoint = newWebhookEndpoint(&filled, cmp.Or(c.Logger, slog.Default()))
	return rc, nil
}

// ServeHTTP handles one delivery.
func (rc *Receiver) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		rc.endpoint.logRejection(r, "method-not-allowed", "", "", nil)
		w.Header().Set("Allow", http.MethodPost)
		w.WriteHeader(http.StatusMethodNotAllowed)
		return
	}
	body := &budgetedBody{budget: rc.endpoint.budget}
	defer body.release()
	d, event, p, err := rc.identify(w, r, body)
	switch {
	case p == nil:
		rc.serveEvent(w, r, &d, &event)
	case rc.cfg.Optional && (p == &keyMissing || p == &keyInvalid) && lacksID(r, d.Body, err):
		rc.serveWithoutID(w, r, &d)
	case d.Sender != "" && p != &callerUnknown && observe.On(rc.cfg.Backend): // the delivery is authentic
		rc.serveEvent(w, r, &d, &event, observe.Unusable(p.because(err)))
	case p == &callerUnknown && rc.cfg.BadSignature != nil:
		rc.endpoint.logRejection(r, p.slug, "", "", err)
		rc.cfg.BadSignature.write(w, warifu.NotOmitted)
	default:
		rc.reject(w, r, p, d.ID, "", err)
	}
}

// identify reads the body, authenticates the sender and builds the delivery's event.
func (rc *Receiver) identify(w http.ResponseWriter, r *http.Request, budgeted *budgetedBody) (Delivery, warifu.Event, *problem, error) {
	defer budgeted.inspected()
	d, event := Delivery{Header: r.Header}, warifu.Event{Consumer: rc.cfg.Consumer}
	body, p, err := budgeted.read(w, r, rc.cfg.RequestBytesMax)
	if p != nil {
		return d, event, p, err
	}
	d.Body = body
	if d.Sender, err = rc.cfg.Sender(r, body); err != nil || d.Sender == "" {
		return d, event, &callerUnknown, err
	}
	build := func() (*problem, error) { return rc.buildEvent(r, &d, &event) }
	if observe.On(rc.cfg.Backend) {
		p, err = recovered(build)
	} else {
		p, err = build()
	}
	return d, event, p, err
}

// buildEvent fills in the delivery's ID and as much of the event as it can.
func (rc *Receiver) buildEvent(r *http.Request, d *Delivery, event *warifu.Event) (_ *problem, err error) {
	if d.ID, err = rc.cfg.ID.extract(r, d.Body); err != nil {
		return keyProblem(err), err
	}
	event.ID = EventID(d.Sender, "", "", d.ID)
	if rc.cfg.Webhook != nil {
		event.RedeliveryWindow = rc.cfg.Webhook.window
	}
	content, err := rc.cfg.Fingerprint.Content(r, d.Body)
	if err != nil {
		return &bodyInvalid, err
	}
	event.Digests = []warifu.Digest{requestDigest(rc.cfg.Fingerprint.Scheme, "", "", content)}
	if rc.defaultFingerprint {
		event.Digests = append(event.Digests, requestDigest(schemeIDOnly, "", "", nil))
	}
	reference := d.ID
	if rc.cfg.OmitKey || rc.cfg.ID.secret {
		reference = ""
	}
	describe(event, r, rc.cfg.Route, reference)
	return nil, nil
}

// reject logs and sends a problem. The sender sees the cause only if its request could not be read.
func (rc *Receiver) reject(w http.ResponseWriter, r *http.Request, p *problem, id, eventID string, cause error) {
	rc.endpoint.logRejection(r, p.slug, id, eventID, cause)
	detail := ""
	if _, handled := errors.AsType[handlerError](cause); cause != nil && eventID == "" && p != &internal && p != &callerUnknown && !handled {
		detail = cause.Error()
	}
	d := p.document(rc.cfg.ProblemBase, false, detail)
	d.ID, d.EventID, d.Accepted = id, eventID, new(false)
	_, retryAfter := problemForError(cause)
	p.write(w, &d, retryAfter)
}

// ErrNoProof means that a response does not show whether the delivery was accepted. Send
// the delivery again.
var ErrNoProof = errors.New("the response does not confirm the delivery")

const confirmationBytesMax = 64 << 10

// Accepted reports whether resp confirms the delivery with this ID, so that the sender can
// stop retrying. That requires a 2xx status and a JSON body in which "id" is this ID, as a
// string, and "accepted" is the boolean true.
//
// It returns false and no error if the receiver reported that it did not accept the
// delivery. For any other response, the error matches [ErrNoProof]. In both cases, send the
// delivery again. Accepted reads the body but does not close it.
func Accepted(resp *http.Response, id string) (bool, error) {
	body, err := io.ReadAll(io.LimitReader(resp.Body, confirmationBytesMax+1))
	switch {
	case err != nil:
		return false, fmt.Errorf("%w: read the body: %w", ErrNoProof, err)
	case len(body) > confirmationBytesMax:
		return false, fmt.Errorf("%w: the body exceeds %d bytes", ErrNoProof, confirmationBytesMax)
	case id == "":
		return false, fmt.Errorf("%w: the delivery has no ID", ErrNoProof)
	}
	idValue, _, err := jsonptr.Lookup(body, []string{"id"})
	if err != nil {
		return false, fmt.Errorf("%w: status %d: %w", ErrNoProof, resp.StatusCode, err)
	}
	if text, ok := idValue.(string); !ok || text != id {
		return false, fmt.Errorf("%w: status %d: id is missing or does not match the delivery", ErrNoProof, resp.StatusCode)
	}
	acceptedValue, _, err := jsonptr.Lookup(body, []string{"accepted"})
	accepted, ok := acceptedValue.(bool)
	switch {
	case err != nil:
		return false, fmt.Errorf("%w: status %d: %w", ErrNoProof, resp.StatusCode, err)
	case !ok:
		return false, fmt.Errorf("%w: status %d: accepted is missing or not a boolean", ErrNoProof, resp.StatusCode)
	case accepted && (resp.StatusCode < 200 || resp.StatusCode > 299):
		return false, fmt.Errorf("%w: accepted is true, but status %d is not 2xx", ErrNoProof, resp.StatusCode)
	}
	return accepted, nil
}
