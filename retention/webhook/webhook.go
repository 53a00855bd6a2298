// Package webhook tells another service about events by HTTP POST, signed as
// Standard Webhooks says (https://www.standardwebhooks.com): every language has a
// library that checks it.
//
//	webhook-id         the same whenever this message is sent
//	webhook-timestamp  seconds since 1970, when it was sent
//	webhook-signature  "v1," and the base64 of HMAC-SHA256 over
//	                   id.timestamp.body; one for each secret, with a blank between
//
// A Sender makes one try and knows where it may connect to. A Courier tries again,
// and never holds up whoever hands it something.
//
// # Where it connects to
//
// The URL comes from whoever runs the installation. A name that leads to a private
// network, the machine itself or a cloud's metadata is refused all the same, unless
// that name is allowed: names are looked up anew with each connection, and their
// answers are somebody else's. What was checked is what is connected to. Redirects
// are not followed, and no proxy is used.
package webhook

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Bounds of a Sender.
const (
	// SecretsMax: one signs, and while secrets are changed the one before does too.
	SecretsMax = 2
	// TryMax bounds one try, from the name to the answer.
	TryMax = 10 * time.Second
	// responseBytesMax is how much of an answer is read, so that its connection is used
	// again. Nothing in it is looked at.
	responseBytesMax = 4 << 10
)

// Config is what New needs. What is not said to have a default is required.
type Config struct {
	// URL is https, or http on this machine.
	URL     string
	Secrets []Secret // 1–SecretsMax; all of them sign
	// Allow are names of hosts, as they stand in the URL, that may lead to private
	// networks. A host of this machine ("localhost", 127.0.0.1, ::1) needs none.
	Allow []string
	Clock func() time.Time
	// Resolve looks names up. The system does where it is nil.
	Resolve func(ctx context.Context, network, host string) ([]netip.Addr, error)
	// TLS is for receivers with authorities of their own; nil: the system's.
	TLS *tls.Config
}

// Sender sends. It is safe for concurrent use.
type Sender struct {
	cfg    Config
	url    *url.URL
	client *http.Client
}

// New checks the configuration and connects to nothing.
func New(cfg Config) (*Sender, error) {
	u, err := parseURL(cfg.URL)
	errs := []error{err}
	if n := len(cfg.Secrets); n < 1 || n > SecretsMax {
		errs = append(errs, fmt.Errorf("found %d secrets; give 1 to %d", n, SecretsMax))
	}
	for i := range cfg.Secrets {
		if len(cfg.Secrets[i].key) == 0 {
			errs = append(errs, errors.New("a secret is empty; create secrets with ParseSecret"))
		}
	}
	for _, host := range cfg.Allow {
		if host == "" || strings.ContainsAny(host, "/*: ") && net.ParseIP(host) == nil {
			errs = append(errs, fmt.Errorf("%q is not a valid host name; write it as in the URL, without scheme or port", host))
		}
	}
	if cfg.Clock == nil {
		errs = append(errs, errors.New("the Clock is missing"))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("webhook: %w", err)
	}
	if cfg.Resolve == nil {
		cfg.Resolve = net.DefaultResolver.LookupNetIP
	}
	cfg.Allow = slices.Clone(cfg.Allow)
	s := &Sender{cfg: cfg, url: u}
	s.client = &http.Client{
		Timeout:       TryMax,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			DialContext: s.dial, TLSClientConfig: cfg.TLS, ForceAttemptHTTP2: true,
			MaxIdleConnsPerHost: sendsMax, IdleConnTimeout: time.Minute, MaxResponseHeaderBytes: 64 << 10,
		},
	}
	return s, nil
}

// parseURL refuses what must not be in a URL, and never repeats one: its path may
// be a secret.
func parseURL(raw string) (*url.URL, error) {
	u, err := url.Parse(raw)
	switch {
	case err != nil || u.Host == "" || u.Hostname() == "":
		return nil, errors.New("the URL is not valid; use the form https://example.com/hook")
	case u.User != nil:
		return nil, errors.New("the URL must not contain a user or password; the receiver authenticates requests by their signature")
	case u.Fragment != "":
		return nil, errors.New("the URL must not contain a fragment")
	case u.Scheme != "https" && (u.Scheme != "http" || !isLocalHost(u.Hostname())):
		return nil, fmt.Errorf("the URL must use https; http is allowed only for %q, 127.0.0.1 and ::1", "localhost")
	}
	return u, nil
}

// Host is where messages go to, without the path, which may be a secret.
func (s *Sender) Host() string { return s.url.Host }

// FailureError is an answer that is not 2xx.
type FailureError struct {
	Status int
	// RetryAfter is for how long the receiver wants to be left alone; 0: it did not
	// say.
	RetryAfter time.Duration
}

// Error implements error.
func (f *FailureError) Error() string {
	if f.Status/100 == 3 {
		return fmt.Sprintf("the receiver responded with status %d; redirects are not followed", f.Status)
	}
	return fmt.Sprintf("the receiver responded with status %d", f.Status)
}

// transportError is that there was no answer. Its cause may repeat what the receiver
// said instead of one, kilobytes of it: that is cut, for logs and findings.
type transportError struct{ cause error }

// errorBytesMax bounds the text of a cause.
const errorBytesMax = 300

func (u *transportError) Error() string {
	text := u.cause.Error()
	if len(text) > errorBytesMax {
		text = strings.ToValidUTF8(text[:errorBytesMax], "") + " ..."
	}
	return "cannot reach the receiver: " + text
}

func (u *transportError) Unwrap() error { return u.cause }

// Send makes one try. The ID is the same for all tries of one message: a receiver
// that has seen it answers 2xx and does nothing. The error is a *FailureError where there
// was an answer; it shows neither the path of the URL nor what was sent.
func (s *Sender) Send(ctx context.Context, m Message) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.url.String(), bytes.NewReader(m.Body))
	if err != nil {
		return errors.New("create the request: invalid URL")
	}
	at := s.cfg.Clock().Unix()
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("User-Agent", "warifu")
	req.Header.Set("Webhook-Id", m.ID)
	req.Header.Set("Webhook-Timestamp", strconv.FormatInt(at, 10))
	req.Header.Set("Webhook-Signature", sign(s.cfg.Secrets, m.ID, at, m.Body))
	res, err := s.client.Do(req)
	if err != nil {
		if named := (*url.Error)(nil); errors.As(err, &named) {
			err = named.Err // without the URL
		}
		return &transportError{err}
	}
	defer res.Body.Close()                                                 //nolint:errcheck // it is only read
	_, _ = io.Copy(io.Discard, io.LimitReader(res.Body, responseBytesMax)) // a short answer is an answer
	if res.StatusCode/100 == 2 {
		return nil
	}
	f := &FailureError{Status: res.StatusCode}
	if seconds, err := strconv.Atoi(res.Header.Get("Retry-After")); err == nil && seconds > 0 {
		f.RetryAfter = min(time.Duration(min(seconds, int(retryMax/time.Second)))*time.Second, retryMax)
	}
	return f
}
