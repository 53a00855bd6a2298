// Package webhook sends HTTP POST notifications, signed according to Standard Webhooks
// (https://www.standardwebhooks.com):
//
//	webhook-id         the message ID, stable across retries
//	webhook-timestamp  the Unix time of this attempt
//	webhook-signature  "v1," and the base64 HMAC-SHA256 of id.timestamp.body,
//	                   once per secret, separated by spaces
//
// A Sender makes one attempt. A Courier adds a non-blocking queue and retries.
//
// The operator may control neither the URL nor its DNS records. Each connection therefore rejects
// private, loopback and cloud metadata addresses, unless the host is allowed; see Config.Allow. A
// Sender follows no redirects and uses no proxy.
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
	// SecretsMax allows the current secret and, during a rotation, the previous one.
	SecretsMax = 2
	// AttemptTimeout limits one attempt, from DNS lookup to response. Standard Webhooks advises 15 to 30 s.
	AttemptTimeout = 15 * time.Second
	// responseBytesMax is how much of a response is drained, so that the connection can be reused.
	responseBytesMax = 4 << 10
)

// Config configures a Sender. URL, Secrets and Clock are required.
type Config struct {
	// URL must use https, except for a loopback host.
	URL     string
	Secrets []Secret // 1 to SecretsMax; each one signs every message
	// Allow lists hosts, spelled as in the URL, that may resolve to private addresses. "localhost",
	// 127.0.0.1 and ::1 need no entry.
	Allow []string
	// Tenant means that a tenant chose the URL. Loopback hosts then need an entry in Allow too, and
	// an entry may be host:port, which allows only that port.
	Tenant bool
	Clock  func() time.Time
	// Dial connects to an address that has passed the checks. The default uses a net.Dialer.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Resolve defaults to the system resolver.
	Resolve func(ctx context.Context, network, host string) ([]netip.Addr, error)
	// TLS can supply a private certificate authority. If nil, the system roots are used.
	TLS *tls.Config
}

// Sender signs and posts messages to one URL. It is safe for concurrent use.
type Sender struct {
	cfg    Config
	url    *url.URL
	client *http.Client
}

// New validates cfg and returns a Sender. It does not open any connections.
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
	errs = append(errs, cfg.CheckAllow())
	if cfg.Clock == nil {
		errs = append(errs, errors.New("the Clock is missing"))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("webhook: %w", err)
	}
	if cfg.Resolve == nil {
		cfg.Resolve = net.DefaultResolver.LookupNetIP
	}
	if cfg.Dial == nil {
		cfg.Dial = (&net.Dialer{Timeout: AttemptTimeout / 2, KeepAlive: 30 * time.Second}).DialContext
	}
	cfg.Allow = slices.Clone(cfg.Allow)
	s := &Sender{cfg: cfg, url: u}
	s.client = &http.Client{
		Timeout:       AttemptTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			DialContext: s.dial, TLSClientConfig: cfg.TLS, ForceAttemptHTTP2: true,
			MaxIdleConnsPerHost: sendsMax, IdleConnTimeout: time.Minute, MaxResponseHeaderBytes: 64 << 10,
		},
	}
	return s, nil
}

// CheckAllow validates the entries of Allow.
func (c *Config) CheckAllow() error {
	var errs []error
	for _, entry := range c.Allow {
		host, without := entry, "scheme or port"
		if c.Tenant {
			without = "scheme or path"
			if name, port, err := net.SplitHostPort(entry); err == nil && port != "" && strings.Trim(port, "0123456789") == "" {
				host = name
			}
		}
		if host == "" || strings.ContainsAny(host, "/*: ") && net.ParseIP(host) == nil {
			errs = append(errs, fmt.Errorf("%q is not a valid host name; write it as in the URL, without %s", entry, without))
		}
	}
	return errors.Join(errs...)
}

// parseURL validates the URL. Its errors never include the URL, whose path may be a secret.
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

// Host returns the receiver's host and port, which are safe to log.
func (s *Sender) Host() string { return s.url.Host }

// CloseIdle closes the connections that the Sender keeps for later attempts.
func (s *Sender) CloseIdle() { s.client.CloseIdleConnections() }

// FailureError is a response with a status other than 2xx.
type FailureError struct {
	Status int
	// RetryAfter is the delay from the Retry-After header, or 0.
	RetryAfter time.Duration
}

func (f *FailureError) Error() string {
	if f.Status/100 == 3 {
		return fmt.Sprintf("the receiver responded with status %d; redirects are not followed", f.Status)
	}
	return fmt.Sprintf("the receiver responded with status %d", f.Status)
}

// transportError means that no valid HTTP response arrived. Its text is truncated, because the
// cause may quote kilobytes of a malformed response.
type transportError struct{ cause error }

const errorBytesMax = 300

func (e *transportError) Error() string {
	text := e.cause.Error()
	if len(text) > errorBytesMax {
		text = strings.ToValidUTF8(text[:errorBytesMax], "") + " ..."
	}
	return "cannot reach the receiver: " + text
}

func (e *transportError) Unwrap() error { return e.cause }

// Send makes one delivery attempt. Receivers should deduplicate retries by message ID. A non-2xx
// response yields a *FailureError. Errors include neither the URL's path nor the message.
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
	defer res.Body.Close()                                                 //nolint:errcheck // the body is only read
	_, _ = io.Copy(io.Discard, io.LimitReader(res.Body, responseBytesMax)) // only the status matters
	if res.StatusCode/100 == 2 {
		return nil
	}
	f := &FailureError{Status: res.StatusCode}
	if seconds, err := strconv.Atoi(res.Header.Get("Retry-After")); err == nil && seconds > 0 {
		f.RetryAfter = min(time.Duration(min(seconds, int(retryMax/time.Second)))*time.Second, retryMax)
	}
	return f
}
