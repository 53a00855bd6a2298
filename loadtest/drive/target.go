// Package drive generates open-loop load. It sends claims on schedule without waiting for earlier
// responses, and checks and records each response.
package drive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/keyfile"
)

// Target holds one tenant's clients for the server under test.
type Target struct {
	rpc       warifuv1connect.ClaimServiceClient
	sdk       *warifu.Client
	closeIdle func()
	fleet     []*warifu.Client // for streams that set Clients
	newClient func() (*warifu.Client, error)
}

// TargetConfig configures a Target. Key is the tenant's API key.
type TargetConfig struct {
	URL string
	Key string
	// KeyFile optionally names the file that holds Key. The clients then follow changes to it.
	KeyFile string
	// Transport defaults to http.DefaultTransport.
	Transport *http.Transport
	// Through optionally wraps the transport, for example in a load balancer.
	Through func(http.RoundTripper) http.RoundTripper
	// Timeout limits each RPC. The default is 10 s.
	Timeout time.Duration
	// Connections is the maximum number of idle connections. The default, 4,096, matches a
	// scenario's default limit on calls in flight, so that reconnecting does not distort the
	// results.
	Connections int
}

const connectionsDefault = 4096

// NewTarget creates the clients. It opens no connection.
func NewTarget(c TargetConfig) (*Target, error) {
	transport := c.Transport
	if transport == nil {
		transport = http.DefaultTransport.(*http.Transport)
	}
	transport = transport.Clone()
	transport.DisableCompression, transport.MaxIdleConns = true, 0
	transport.MaxIdleConnsPerHost = cmp.Or(c.Connections, connectionsDefault)
	c.Timeout = cmp.Or(c.Timeout, 10*time.Second)
	client := &http.Client{
		Transport: transport,
		// Following a redirect could send the API key to another server.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	if c.Through != nil {
		client.Transport = c.Through(transport)
	}
	credentials := warifu.WithAPIKey(c.Key)
	if keyfile.CanFollow(c.KeyFile) {
		credentials = warifu.WithAPIKeyFile(c.KeyFile)
	}
	newClient := func(options ...warifu.Option) (*warifu.Client, error) {
		return warifu.New(c.URL, append(options, credentials, warifu.WithTimeout(c.Timeout))...)
	}
	sdk, err := newClient(warifu.WithHTTPClient(client))
	if err != nil {
		return nil, fmt.Errorf("load test: %w", err)
	}
	raw := *client
	raw.Timeout = c.Timeout
	return &Target{
		sdk: sdk, closeIdle: transport.CloseIdleConnections,
		newClient: func() (*warifu.Client, error) {
			if c.Transport == nil && c.Through == nil {
				return newClient() // only the SDK's own transport upgrades connections to streams
			}
			return newClient(warifu.WithHTTPClient(client))
		},
		rpc: warifuv1connect.NewClaimServiceClient(connect.NewClient(
			connecthttp.NewTransport(&raw, c.URL, connecthttp.WithCompressors()), bearer(keyfile.Follow(c.KeyFile, c.Key, time.Now, slog.New(slog.DiscardHandler))))),
	}, nil
}

// EnsureClients creates separate SDK clients until the target has n. Call it before running any
// stream, with the largest scenario.Stream.Clients.
func (t *Target) EnsureClients(n int) error {
	for len(t.fleet) < n {
		client, err := t.newClient()
		if err != nil {
			return fmt.Errorf("load test: %w", err)
		}
		t.fleet = append(t.fleet, client)
	}
	return nil
}

// client picks one of the first n separate clients, or the shared client if n is 0.
func (t *Target) client(n int) *warifu.Client {
	if n == 0 {
		return t.sdk
	}
	return t.fleet[rand.IntN(n)]
}

// Close closes the SDK clients and the idle connections.
func (t *Target) Close() error {
	err := t.sdk.Close()
	for _, client := range t.fleet {
		err = errors.Join(err, client.Close())
	}
	t.closeIdle()
	return err
}

// Policy fetches a consumer's policy. Success shows that the server is reachable and accepts the
// API key and the consumer.
func (t *Target) Policy(ctx context.Context, consumer string) (warifu.Policy, error) {
	return t.sdk.Policy(ctx, consumer)
}

func bearer(file *keyfile.File) connect.ClientInterceptor {
	return func(next connect.ClientFunc) connect.ClientFunc {
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			ctx, info := connect.NewClientContext(ctx)
			info.RequestHeader().Set("Authorization", "Bearer "+file.Key())
			return next(ctx, spec)
		}
	}
}

// errorCode returns the code under which the report counts err.
func errorCode(err error) string {
	if e, ok := errors.AsType[*warifu.Error](err); ok && e.Code != "" {
		return e.Code
	}
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return connect.CodeDeadlineExceeded.String()
	case errors.Is(err, context.Canceled):
		return connect.CodeCanceled.String()
	}
	for _, s := range sentinels {
		if errors.Is(err, s.err) {
			return s.code
		}
	}
	return connect.CodeOf(err).String()
}

// sentinels maps the SDK's errors to report codes. An error may match several, and the first match
// wins.
var sentinels = []struct {
	err  error
	code string
}{
	{warifu.ErrLeaseLost, "lease_lost"}, {warifu.ErrStale, "stale"}, {warifu.ErrResultConflict, "result_conflict"},
	{warifu.ErrAttemptEnded, "attempt_ended"}, {warifu.ErrUnavailable, "unavailable"},
}
