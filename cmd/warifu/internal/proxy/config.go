package proxy

import (
	"cmp"
	"context"
	"log/slog"
	"net"
	"net/url"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

const (
	defaultPrincipalHeader = "Authorization"
	defaultMaxRequestBytes = 1 << 20
	defaultMaxInFlight     = 1024
	defaultUpstreamTimeout = 5 * time.Minute
)

// Config configures a [Handler].
type Config struct {
	Client   *warifu.Client
	Upstream *url.URL
	// Routes are tried in order. The last must match every path, as [DefaultRoute] does.
	Routes []Route
	Logger *slog.Logger

	// Dial connects to the upstream. The default is TCP.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// UpstreamTimeout and MaxInFlight default to the constants above.
	UpstreamTimeout time.Duration
	MaxInFlight     int
}

// DefaultRoute returns the route that `warifu proxy` uses if only --consumer is set.
func DefaultRoute(consumer string) Route {
	return Route{Path: "/", Consumer: consumer, PrincipalHeader: defaultPrincipalHeader, MaxRequestBytes: defaultMaxRequestBytes}
}

func (c *Config) setDefaults() {
	c.UpstreamTimeout = cmp.Or(c.UpstreamTimeout, defaultUpstreamTimeout)
	c.MaxInFlight = cmp.Or(c.MaxInFlight, defaultMaxInFlight)
	if c.Dial == nil {
		c.Dial = (&net.Dialer{Timeout: dialTimeout}).DialContext
	}
}
