package idemhttp

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// webhookTolerance is how far a signed timestamp may be from the local clock.
const webhookTolerance = 5 * time.Minute

// webhookBytesDefault covers GitHub's cap of 25 MB. The other senders state no cap.
const webhookBytesDefault = 25 << 20

var (
	errSignature = errors.New("no signature matches a configured secret")
	errTimestamp = errors.New("the signed timestamp is more than 5 minutes from the local clock")
)

// Webhook is a preset for one sender: it verifies the signature and finds the delivery's
// ID. Each constructor accepts several secrets, so that you can rotate them.
//
// A signed timestamp must be within 5 minutes of the local clock. Presets compare no content, as
// with [IDOnly]. A [Middleware] deduplicates each path separately. No sender signs the path, so
// serve a handler at only one.
//
// By default the server keeps each record for as long as the sender redelivers: 72 hours for Stripe
// and GitHub, and 96 hours for Standard Webhooks. See [warifu.Event.RedeliveryWindow].
//
// # Size and memory
//
// With a preset, RequestBytesMax defaults to 25 MiB, which covers GitHub's cap of 25 MB. A gateway
// or body parser in front has its own limit and memory. [BodyBudget] bounds the memory of
// concurrent deliveries.
//
// # Logs
//
// A rejection's log line has the problem type, the error, and the delivery ID and event ID if they
// are known. It has no signature, URL or body. Each kind of rejection is limited to 60 lines a
// minute, and the next line of that kind counts the omitted ones in "suppressed".
//
// The claim shows the route and the delivery's ID, so "warifu claims explain" finds an unfinished
// delivery by that ID. OmitKey keeps the ID out of claims and logs.
type Webhook struct {
	provideHooks //nolint:unused // the proxy uses it through hooks.Of

	name   string
	id     Extractor
	window time.Duration // how long the sender redelivers, in whole hours
	// hookHeader tells apart the hooks that share a delivery ID. It is not signed, so a sender that
	// signs its IDs must not have one: changing it would turn a replay into a new event.
	hookHeader string
	keys       [][]byte
	parse      func(http.Header) signedHeaders
	err        error
	// Only [webhookHooks.Unverified] sets these.
	unverified, optional bool
}

// signedHeaders holds the unverified signature fields of a request.
type signedHeaders struct {
	prefix     string // signed before the body
	timed      bool
	timestamp  string // Unix seconds, if timed
	signatures []string
	encode     func([]byte) string
}

// StripeWebhook verifies Stripe-Signature with an endpoint's signing secret. The ID is
// the event's "id". Stripe retries after any status but 2xx.
func StripeWebhook(secrets ...string) *Webhook {
	return newWebhook(&Webhook{name: "stripe", id: JSONPointer("/id"), window: 72 * time.Hour}, secrets, plainKey, func(h http.Header) signedHeaders {
		s := signedHeaders{timed: true, encode: hex.EncodeToString}
		for item := range strings.SplitSeq(h.Get("Stripe-Signature"), ",") {
			switch name, value, _ := strings.Cut(strings.TrimSpace(item), "="); name {
			case "t":
				s.timestamp, s.prefix = value, value+"."
			case "v1":
				s.signatures = append(s.signatures, value)
			}
		}
		return s
	})
}

// GitHubWebhook verifies X-Hub-Signature-256. The ID is X-GitHub-Delivery. Each hook
// (X-GitHub-Hook-ID) is deduplicated separately. GitHub signs only the body, and it does not retry a
// failed delivery by itself.
//
// A delivery costs a lookup and a claim. Each further hook costs another claim, which the server
// counts as a mismatch. The lookup needs a Warifu server and the read scope. Without it, a second
// hook's redelivery runs again once the first hook's record is forgotten or has expired. During a
// Warifu outage, a second hook can get 409 while the same process handles the first.
//
// A record that was stored without a hook ID counts for every hook.
func GitHubWebhook(secrets ...string) *Webhook {
	w := &Webhook{name: "github", id: Header("X-GitHub-Delivery"), window: 72 * time.Hour, hookHeader: "X-GitHub-Hook-ID"}
	return newWebhook(w, secrets, plainKey, func(h http.Header) signedHeaders {
		encode := func(sum []byte) string { return "sha256=" + hex.EncodeToString(sum) }
		return signedHeaders{signatures: h.Values("X-Hub-Signature-256"), encode: encode}
	})
}

// ShopifyWebhook verifies X-Shopify-Hmac-Sha256 with the app's client secret. The ID is
// X-Shopify-Webhook-Id. Shopify signs only the body. Each subscription gets its own ID, and so runs
// the event once. Shopify retries after any status but 2xx.
func ShopifyWebhook(secrets ...string) *Webhook {
	w := &Webhook{name: "shopify", id: Header("X-Shopify-Webhook-Id"), window: 4 * time.Hour}
	return newWebhook(w, secrets, plainKey, func(h http.Header) signedHeaders {
		return signedHeaders{signatures: h.Values("X-Shopify-Hmac-Sha256"), encode: base64.StdEncoding.EncodeToString}
	})
}

// StandardWebhook verifies the symmetric (v1) signature of Standard Webhooks. A secret is
// base64 with an optional "whsec_" prefix. The ID is Webhook-Id. The headers may also have Svix's
// names, such as Svix-Id. Asymmetric (v1a) signatures are not supported. A sender retries after any
// status but 2xx. Its window is 96 hours, which covers the specification's example
// schedule of 76 hours.
func StandardWebhook(secrets ...string) *Webhook {
	id := Header("Webhook-Id")
	id.extract = func(r *http.Request, body []byte) (string, error) {
		return Header(standardPrefix(r.Header)+"Id").extract(r, body)
	}
	// The specification's example schedule takes almost 76 hours, plus jitter.
	w := &Webhook{name: "standard-webhooks", id: id, window: 96 * time.Hour}
	return newWebhook(w, secrets, base64Key, func(h http.Header) signedHeaders {
		prefix := standardPrefix(h)
		timestamp := h.Get(prefix + "Timestamp")
		return signedHeaders{
			prefix: h.Get(prefix+"Id") + "." + timestamp + ".", timed: true, timestamp: timestamp,
			signatures: strings.Fields(h.Get(prefix + "Signature")),
			encode:     func(sum []byte) string { return "v1," + base64.StdEncoding.EncodeToString(sum) },
		}
	})
}

// standardPrefix selects one family of headers, so that the claimed ID is always the signed one.
func standardPrefix(h http.Header) string {
	if h.Get("Webhook-Signature") == "" && h.Get("Svix-Signature") != "" {
		return "Svix-"
	}
	return "Webhook-"
}

func plainKey(secret string) ([]byte, error) { return []byte(secret), nil }

func base64Key(secret string) ([]byte, error) {
	key, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(strings.TrimPrefix(secret, "whsec_"), "="))
	if err != nil {
		return nil, errors.New(`is not base64 with an optional "whsec_" prefix`)
	}
	return key, nil
}

func newWebhook(w *Webhook, secrets []string, keyOf func(string) ([]byte, error), parse func(http.Header) signedHeaders) *Webhook {
	w.parse = parse
	for i, secret := range secrets {
		key, err := keyOf(secret)
		if err == nil && len(key) == 0 {
			err = errors.New("is empty")
		}
		if err != nil {
			w.err = errors.Join(w.err, fmt.Errorf("%s webhook secret %d %w", w.name, i+1, err))
		}
		w.keys = append(w.keys, key)
	}
	return w
}

func (w *Webhook) check() error {
	if len(w.keys) == 0 && !w.unverified {
		return errors.New("the Webhook needs at least one secret")
	}
	return w.err
}

// sender returns the preset's name if the request is authentic, or if only the handler can tell.
func (w *Webhook) sender(r *http.Request, body []byte) (string, error) {
	if w.unverified {
		return w.name, nil
	}
	signed := w.parse(r.Header)
	if err := signed.verify(w.keys, body, time.Now()); err != nil {
		return "", fmt.Errorf("%s webhook: %w", w.name, err)
	}
	return w.name, nil
}

func (s *signedHeaders) verify(keys [][]byte, body []byte, now time.Time) error {
	valid := false
	for _, key := range keys {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(s.prefix))
		mac.Write(body)
		want := []byte(s.encode(mac.Sum(nil)))
		for _, signature := range s.signatures {
			valid = valid || hmac.Equal([]byte(signature), want)
		}
	}
	if !valid {
		return errSignature
	}
	if !s.timed {
		return nil
	}
	seconds, err := strconv.ParseInt(s.timestamp, 10, 64)
	if err != nil || now.Sub(time.Unix(seconds, 0)).Abs() > webhookTolerance {
		return errTimestamp
	}
	return nil
}
