package proxy

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/warifu/warifu/sdk/go/idemhttp"
)

// Headers that only the proxy may send to the upstream service, the application behind it.
const (
	headerFence       = "Warifu-Fence"
	headerUnprotected = "Warifu-Unprotected"
	headerEventID     = "Idempotency-Event-Id"
)

const (
	dialTimeout = 5 * time.Second
	// idleTimeout is below the keep-alive timeout of common servers (Gunicorn's is 2 s), so that
	// the proxy closes an idle connection first. If the service closed it just as the proxy reused
	// it, the request's outcome would be unknown.
	idleTimeout  = time.Second
	maxIdleConns = 1024
	bufferBytes  = 32 << 10
	// copyBytesMax keeps large bodies, which the middleware has buffered, from being in memory twice.
	copyBytesMax = 64 << 10
)

// forwarder sends a request to the service at most once.
type forwarder struct {
	proxy     httputil.ReverseProxy
	transport *http.Transport
	cors      *corsPolicy
	timeout   time.Duration
	log       *slog.Logger
	// onClose calls f when the forwarder closes, unless stop is called first.
	onClose func(f func()) (stop func() bool)
	cancel  func()
}

func newForwarder(c *Config) *forwarder {
	closed, cancel := context.WithCancel(context.Background())
	f := &forwarder{
		timeout: c.UpstreamTimeout, log: c.Logger, cancel: cancel,
		onClose: func(f func()) func() bool { return context.AfterFunc(closed, f) },
		// A custom dialer turns off HTTP/2, whose transport has its own rules for resending.
		transport: &http.Transport{
			DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
				conn, err := c.Dial(ctx, network, address)
				if err != nil {
					return nil, err
				}
				return &countingConn{Conn: conn}, nil
			},
			TLSHandshakeTimeout: dialTimeout, DisableKeepAlives: c.FreshConnections,
			IdleConnTimeout: idleTimeout, MaxIdleConnsPerHost: maxIdleConns, DisableCompression: true,
		},
	}
	f.cors = newCORSPolicy(f.transport, c.Upstream)
	f.proxy = httputil.ReverseProxy{
		Rewrite:      func(r *httputil.ProxyRequest) { rewrite(r, c.Upstream) },
		Transport:    f,
		BufferPool:   &bufferPool{sync.Pool{New: func() any { return new([bufferBytes]byte) }}},
		ErrorHandler: f.fail,
		ErrorLog:     slog.NewLogLogger(c.Logger.Handler(), slog.LevelWarn),
		ModifyResponse: func(response *http.Response) error {
			noteResponse(response)
			f.cors.learn(response)
			return nil
		},
	}
	return f
}

// close cancels the requests in flight.
func (f *forwarder) close() {
	f.cancel()
	f.transport.CloseIdleConnections()
}

func (f *forwarder) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	grant, keyed := idemhttp.Grant(r.Context())
	noteForwarded(r.Context(), keyed, &grant)
	ctx := r.Context()
	if keyed {
		var stop func()
		ctx, stop = detachWhenConnected(ctx)
		defer stop()
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer f.onClose(cancel)()
	r = r.WithContext(ctx)
	// Allow an upgrade only to WebSocket, and only without an idempotency key. Others, such as h2c,
	// would open a tunnel through which requests bypass deduplication.
	if upgrade := r.Header.Get("Upgrade"); upgrade != "" && (keyed || !strings.EqualFold(upgrade, "websocket")) {
		r.Header = r.Header.Clone()
		r.Header.Del("Upgrade")
	}
	f.proxy.ServeHTTP(w, r)
}

// detachWhenConnected returns the context for a forwarded request. Its argument is canceled when
// the lease on the idempotency key is lost. If that happens before the request has a connection to
// the service, the request is canceled. If it happens later, the request continues: canceling would
// not stop the service, and would lose a response that Warifu can still store.
func detachWhenConnected(leased context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(leased))
	if leased.Err() != nil {
		cancel()
	}
	detach := sync.OnceValue(context.AfterFunc(leased, cancel))
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		if !detach() {
			_ = info.Conn.Close() // the transport might write before it sees the cancellation
		}
	}}), func() { detach(); cancel() }
}

// rewrite points the request at the upstream and adds the grant's headers. It preserves the Host,
// query and forwarding headers, so that the service needs no changes.
func rewrite(r *httputil.ProxyRequest, upstream *url.URL) {
	r.SetURL(upstream)
	r.Out.Host, r.Out.URL.RawQuery = r.In.Host, r.In.URL.RawQuery
	h := r.Out.Header
	h["X-Forwarded-For"] = r.In.Header["X-Forwarded-For"]
	r.SetXForwarded()
	for _, name := range []string{"Forwarded", "X-Forwarded-Host", "X-Forwarded-Proto"} {
		if values, ok := r.In.Header[name]; ok {
			h[name] = values
		}
	}
	stripReserved(h)
	stripReserved(r.Out.Trailer)
	grant, keyed := idemhttp.Grant(r.In.Context())
	if keyed {
		h.Set(headerEventID, grant.EventID)
	}
	if grant.Unprotected {
		h.Set(headerUnprotected, "true")
	} else if keyed {
		h.Set(headerFence, strconv.FormatInt(grant.Fence, 10))
	}
	// When a reused connection fails, http.Transport resends requests that have one of these
	// headers, which could run them twice. It looks the headers up by their canonical names, so
	// lower case hides them from it.
	for _, name := range []string{"Idempotency-Key", "X-Idempotency-Key"} {
		if values, ok := h[name]; ok {
			delete(h, name)
			h[strings.ToLower(name)] = values
		}
	}
}

// stripReserved removes the headers that only the proxy may send. That includes spellings with "_"
// for "-", which WSGI and Rack read as the same name.
func stripReserved(h http.Header) {
	for name := range h {
		switch http.CanonicalHeaderKey(strings.ReplaceAll(name, "_", "-")) {
		case headerFence, headerUnprotected, headerEventID:
			delete(h, name)
		}
	}
}

// errNotSent marks a failure before any byte of the request left the proxy.
var errNotSent = errors.New("the request was not sent")

// RoundTrip adds errNotSent to a failure that the service cannot have seen.
func (f *forwarder) RoundTrip(r *http.Request) (response *http.Response, err error) {
	var tracker sendTracker
	r = r.WithContext(httptrace.WithClientTrace(r.Context(), tracker.trace()))
	_, keyed := idemhttp.Grant(r.Context())
	if keyed && r.Body != nil && r.ContentLength <= copyBytesMax {
		// Given a bytes.Reader and GetBody, the transport writes the body together with the
		// headers, and can switch to a new connection if it could write nothing.
		body := make([]byte, r.ContentLength)
		if _, err := io.ReadFull(r.Body, body); err != nil {
			return nil, errors.Join(errNotSent, err)
		}
		r.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(body)), nil }
		r.Body = io.NopCloser(bytes.NewReader(body))
	}
	if keyed {
		response, err = roundTripWithin(f.timeout, f.transport, r)
	} else {
		response, err = f.transport.RoundTrip(r)
	}
	if err != nil && tracker.abandon() {
		return nil, errors.Join(errNotSent, err)
	}
	return response, err
}

// fail handles a request that got no response from the service.
func (f *forwarder) fail(w http.ResponseWriter, r *http.Request, err error) {
	ctx := r.Context()
	switch {
	case errors.Is(err, errNotSent):
		idemhttp.Release(ctx)
		unreachable.write(w)
	case idemhttp.Fail(ctx, err):
		return // the idemhttp middleware logs the error and tells the client that the outcome is unknown
	default:
		failed.write(w)
	}
	if !errors.Is(err, context.Canceled) {
		grant, _ := idemhttp.Grant(ctx)
		f.log.WarnContext(ctx, "upstream request failed", "event_id", grant.EventID, "error", err)
	}
}

type bufferPool struct{ pool sync.Pool }

func (p *bufferPool) Get() []byte  { return p.pool.Get().(*[bufferBytes]byte)[:] }
func (p *bufferPool) Put(b []byte) { p.pool.Put((*[bufferBytes]byte)(b)) }
