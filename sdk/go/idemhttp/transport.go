package idemhttp

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/warifu/warifu/sdk/go/internal/idem"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/sdk/go/shared/rpcwire"
)

// transportBytesMax bounds a request or response body that a Transport buffers.
const transportBytesMax = 1 << 20

// Retry limits a client's retries. The zero value selects the defaults.
type Retry struct {
	// Attempts is the most that a call is sent. Default: 5.
	Attempts int
	// Delay is the pause before the first retry. It doubles each time, and is randomly shortened by
	// up to half. The server can ask for a longer one. Default: 200 ms.
	Delay time.Duration
	// DelayMax is the longest pause. If the server asks for more, the call fails. Default: 10 s.
	DelayMax time.Duration
	// AttemptTimeout limits the wait for each attempt's response. By default only the context does.
	AttemptTimeout time.Duration
}

// WithKey sets the key that [Transport] and the RPC client interceptors send, instead of a random
// one for each call. Use it if your own code repeats the call, for example after a restart. Use the
// context for one operation only, because a second one would be taken for a retry.
func WithKey(ctx context.Context, key string) context.Context { return idem.WithKey(ctx, key) }

// Transport is an [http.RoundTripper] that gives each POST and PATCH an idempotency key, and
// retries it with that key. Use it only for servers that honor the key.
//
// It retries after a network error, after 408, 425, 429, 502, 503 and 504, and after a 409 with
// Retry-After. It does not retry a replayed response. A request body without GetBody is sent only
// once, unless it has a declared length of at most 1 MiB. A response is retried if its body breaks
// off, provided that it declares a length of at most 1 MiB.
//
// It passes gRPC calls and Connect streams on unchanged. See package idemrpc for those.
type Transport struct {
	// Base sends each attempt. Default: http.DefaultTransport.
	Base http.RoundTripper
	// KeyHeader holds the key. A request that already has it keeps its key. Default: Idempotency-Key.
	KeyHeader string
	Retry     Retry
}

func (t *Transport) base() http.RoundTripper {
	if t.Base == nil {
		return http.DefaultTransport
	}
	return t.Base
}

// CloseIdleConnections lets [http.Client.CloseIdleConnections] reach Base.
func (t *Transport) CloseIdleConnections() {
	(&http.Client{Transport: t.base()}).CloseIdleConnections()
}

// RoundTrip implements [http.RoundTripper].
func (t *Transport) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodPost && r.Method != http.MethodPatch || rpcwire.ProtocolOf(r.Header).Framed() {
		return t.base().RoundTrip(r)
	}
	r, err := t.prepare(r)
	if err != nil {
		return nil, err
	}
	ctx, repeatable := r.Context(), r.GetBody != nil || r.Body == nil || r.Body == http.NoBody
	for sent := 1; ; sent++ {
		response, err := t.attempt(r)
		after, transient := isTransient(response, err)
		delay, again := idem.Retry(t.Retry).Next(ctx, sent, after)
		if !transient || !again || !repeatable {
			return response, err
		}
		if err == nil {
			_ = response.Body.Close()
		}
		if err := backoff.Sleep(ctx, delay); err != nil {
			return nil, err
		}
		if r.GetBody != nil {
			if r.Body, err = r.GetBody(); err != nil {
				return nil, fmt.Errorf("idemhttp: rewind the request body: %w", err)
			}
		}
	}
}

// prepare returns a copy of r that has a key, and a body that can be sent again if possible.
func (t *Transport) prepare(r *http.Request) (*http.Request, error) {
	if err := idem.Retry(t.Retry).Check(); err != nil {
		if r.Body != nil {
			_ = r.Body.Close() // a RoundTripper always closes it
		}
		return nil, err
	}
	r = r.Clone(r.Context())
	if r.Header == nil {
		r.Header = http.Header{}
	}
	switch name := cmp.Or(t.KeyHeader, headerKey); {
	case len(r.Header.Values(name)) > 0:
	case r.Response != nil && r.Response.Request != nil && r.Response.Request.Header.Get(name) != "": // a redirect
		r.Header.Set(name, r.Response.Request.Header.Get(name))
	default:
		r.Header.Set(name, idem.Key(r.Context()))
	}
	if r.GetBody != nil || r.Body == nil || r.ContentLength <= 0 || r.ContentLength > transportBytesMax {
		return r, nil
	}
	body, err := readAndClose(r.Body, r.ContentLength)
	if err != nil {
		return nil, fmt.Errorf("idemhttp: read the request body: %w", err)
	}
	r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(body)), nil }
	r.Body = io.NopCloser(bytes.NewReader(body))
	return r, nil
}

// attempt sends r once. AttemptTimeout does not apply to a body that the caller reads.
func (t *Transport) attempt(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancelCause(r.Context())
	if t.Retry.AttemptTimeout > 0 {
		defer time.AfterFunc(t.Retry.AttemptTimeout, func() { cancel(context.DeadlineExceeded) }).Stop()
	}
	response, err := t.base().RoundTrip(r.WithContext(ctx))
	if err == nil && response.Body == nil { // http.Client tolerates this from a RoundTripper
		response.Body = http.NoBody
	}
	if err == nil && (response.ContentLength <= 0 || response.ContentLength > transportBytesMax) {
		response.Body = cancelOnClose{response.Body, cancel}
		return response, nil
	}
	defer cancel(nil)
	var body []byte
	if err == nil {
		body, err = readAndClose(response.Body, response.ContentLength)
	}
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	response.Body = io.NopCloser(bytes.NewReader(body))
	return response, nil
}

// readAndClose reads one byte more than length if there is one, so that net/http reports a wrong length.
func readAndClose(body io.ReadCloser, length int64) ([]byte, error) {
	content, err := io.ReadAll(io.LimitReader(body, length+1))
	return content, errors.Join(err, body.Close())
}

type cancelOnClose struct {
	io.ReadCloser
	cancel context.CancelCauseFunc
}

func (c cancelOnClose) Close() error {
	defer c.cancel(nil)
	return c.ReadCloser.Close()
}

// isTransient reports whether a retry may succeed, and the delay that the server asked for.
func isTransient(response *http.Response, err error) (after time.Duration, transient bool) {
	if err != nil {
		_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
		return 0, !untrusted
	}
	h := response.Header
	if seconds, err := strconv.ParseUint(h.Get("Retry-After"), 10, 32); err == nil {
		after = time.Duration(seconds) * time.Second
	} else if at, err := http.ParseTime(h.Get("Retry-After")); err == nil {
		after = time.Until(at)
	}
	if advice := h.Get("Stripe-Should-Retry"); advice != "" || h.Get(headerReplayed) == "true" {
		return after, advice == "true"
	}
	switch response.StatusCode {
	case http.StatusRequestTimeout, http.StatusTooEarly, http.StatusTooManyRequests,
		http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return after, true
	}
	return after, response.StatusCode == http.StatusConflict && h.Get("Retry-After") != ""
}
