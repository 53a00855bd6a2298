// Package transport connects a client to its server. It has the connections, authorization, the
// codec and the circuit breaker, and classifies failures.
package transport

import (
	"cmp"
	"log/slog"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/sdk/go/internal/liveness"
	"github.com/warifu/warifu/sdk/go/internal/streams"
	"github.com/warifu/warifu/sdk/go/shared/breaker"
	"github.com/warifu/warifu/sdk/go/shared/keyfile"
)

// Config has the client's options of the same names, already validated.
type Config struct {
	URL       string
	APIKey    string
	KeyFile   *keyfile.File     // replaces APIKey; may be nil
	HTTP      *http.Client      // may be nil
	Transport connect.Transport // replaces HTTP; may be nil
	Timeout   time.Duration     // of one try
	Senders   int               // sizes the pool of idle connections
	Trace     bool              // send W3C Trace Context headers
	Logger    *slog.Logger
	// OnResponse is called after each request that shows the server to be reachable.
	OnResponse func()
}

// Conn is safe for concurrent use.
type Conn struct {
	RPC     warifuv1connect.ClaimServiceClient
	Breaker *breaker.Breaker
	Timeout time.Duration
	Streams *streams.Transport // nil if the application owns the connections

	http       *http.Transport // set with Streams
	onResponse func()
}

// New does not contact the server.
func New(cfg *Config) (*Conn, error) {
	b, err := breaker.New(breaker.Config{Clock: time.Now, Confirm: true})
	if err != nil {
		return nil, err
	}
	c := &Conn{Breaker: b, Timeout: cfg.Timeout, onResponse: cfg.OnResponse}
	c.RPC = warifuv1connect.NewClaimServiceClient(connect.NewClient(c.newTransport(cfg), interceptors(cfg)...))
	return c, nil
}

func (c *Conn) newTransport(cfg *Config) connect.Transport {
	if cfg.Transport != nil {
		return cfg.Transport
	}
	if cfg.HTTP != nil { // use plain HTTP only, because package streams would bypass the application's http.Client
		base, _ := cmp.Or(cfg.HTTP.Transport, http.DefaultTransport).(*http.Transport)
		return unaryTransport(liveness.Watch(cfg.HTTP, base, cfg.Timeout), cfg.URL)
	}
	c.http = newHTTPTransport()
	h := liveness.Watch(newHTTPClient(c.http, cfg.Senders), c.http, cfg.Timeout)
	c.Streams = streams.New(streams.Config{URL: cfg.URL, Fallback: unaryTransport(h, cfg.URL), HTTP: c.http, Codec: newCodec(), Logger: cfg.Logger, OnTimeout: func() {
		c.http.CloseIdleConnections()
		liveness.ReportTimeout(h)
	}})
	return c.Streams
}

// Close closes the idle connections, unless the application owns them.
func (c *Conn) Close() {
	if c.Streams != nil {
		c.Streams.Close()
		c.http.CloseIdleConnections()
	}
}
