// Package client connects commands to a server. It resolves the URL and
// credentials, retries calls, pages through lists and confirms changes.
package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/spf13/cobra"

	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/cmd/warifu/internal/tlsfiles"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/keyfile"
	"github.com/warifu/warifu/server/tenant"
)

const (
	defaultURL = "http://127.0.0.1:8080"

	pingMin, pingMax = 500 * time.Millisecond, 5 * time.Second
	idleTimeout      = 90 * time.Second
)

// Flags select the server that a command calls and its credentials. The API key is never a flag,
// because other users of the machine can read flags.
//
// A context is a URL and credentials saved under a name, as in kubectl. A flag overrides an
// environment variable, which overrides the current context. A context named by --context overrides
// the environment. A context's key, tenant and TLS files apply only to its own URL.
type Flags struct {
	sys        *system.System
	Cmd        *cobra.Command
	URL        string
	APIKeyFile string
	tlsFiles   tlsfiles.Client
	context    string
	tenant     string
	worker     string
	Timeout    time.Duration

	contextLoaded bool // true once loadContext has set the next two fields
	savedContext  *Context
	contextErr    error

	keyPath string // the file that Key has read, if any

	KeyID string // the API key's ID; Connection saves it because a key file may be a read-once pipe
}

// Bind adds the flags to cmd.
func (f *Flags) Bind(sys *system.System, cmd *cobra.Command) {
	f.sys, f.Cmd = sys, cmd
	cmd.Flags().StringVar(&f.context, "context", "", "name of a context saved with 'warifu context add' (WARIFU_CONTEXT)")
	cmd.Flags().StringVar(&f.URL, "url", "", "server URL (WARIFU_URL; default "+defaultURL+")")
	cmd.Flags().StringVar(&f.APIKeyFile, "api-key-file", "", "`file` with the API key (WARIFU_API_KEY_FILE, or the key itself in WARIFU_API_KEY)")
	cmd.Flags().StringVar(&f.tlsFiles.CA, "ca-file", "", "PEM `file` with CA certificates that verify the server (default: the system's)")
	cmd.Flags().StringVar(&f.tlsFiles.Cert, "client-cert-file", "", "PEM `file` with a client certificate for mutual TLS")
	cmd.Flags().StringVar(&f.tlsFiles.Key, "client-key-file", "", "PEM `file` with the client certificate's private key")
	cmd.Flags().DurationVar(&f.Timeout, "timeout", 5*time.Second, "timeout for each request")
	_ = cmd.RegisterFlagCompletionFunc("context", func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
		return ContextNames(sys), cobra.ShellCompDirectiveNoFileComp
	})
}

// BindTenant adds --tenant.
func (f *Flags) BindTenant(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.tenant, "tenant", "",
		"tenant to act on with a platform admin key (default: the context's tenant; --tenant= selects none)")
	_ = cmd.RegisterFlagCompletionFunc("tenant", f.CompleteTenants)
}

// BindWorker adds --worker, the worker name that the SDK client sends with its claims.
func (f *Flags) BindWorker(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.worker, "worker", "", "`name` of this process in event histories, such as a host or pod name")
}

// loadContext returns the selected context, or nil if there is none. It caches the result.
func (f *Flags) loadContext() (*Context, error) {
	if !f.contextLoaded {
		f.contextLoaded = true
		f.savedContext, f.contextErr = ChooseContext(f.sys, f.context)
	}
	return f.savedContext, f.contextErr
}

// Server returns the server's URL. It ignores an unreadable context file; [Flags.Key] reports it.
func (f *Flags) Server() string {
	savedURL, variable := "", f.sys.Env("WARIFU_URL")
	if c, err := f.loadContext(); err == nil && c != nil {
		savedURL = c.URL
	}
	if f.context != "" {
		return cmp.Or(f.URL, savedURL, variable, defaultURL)
	}
	return cmp.Or(f.URL, variable, savedURL, defaultURL)
}

// contextValue returns a field of the selected context, or "" if the command targets another URL.
func (f *Flags) contextValue(field func(*Context) string) string {
	if c, err := f.loadContext(); err == nil && c != nil && c.URL == f.Server() {
		return field(c)
	}
	return ""
}

// Tenant returns the tenant to name in requests. Only platform keys need one.
func (f *Flags) Tenant() string {
	if given := f.Cmd.Flags().Lookup("tenant"); given != nil && given.Changed {
		return f.tenant
	}
	return f.contextValue(func(c *Context) string { return c.Tenant })
}

// checkEnvKeyDestination fails if a key from an environment variable would go to a URL that comes
// only from a context. The user may not know that a context is active.
func (f *Flags) checkEnvKeyDestination(variable string) error {
	saved := f.savedContext // loaded by the caller
	if saved == nil || saved.URL == "" || f.URL != "" || f.context == "" && f.sys.Env("WARIFU_URL") != "" {
		return nil
	}
	remedy := "set WARIFU_URL or pass --url; to use the context's own key, unset " + variable + " or pass --context " + saved.Name
	if f.context != "" { // --context overrides WARIFU_URL, and this context has no key
		remedy = "pass --url, or save a key in the context"
	}
	return exit.With(exit.Denied, fmt.Errorf("the key in %s was not sent, because the URL %s comes from context %q: to send it there, %s",
		variable, saved.URL, saved.Name, remedy))
}

// Key returns the API key from --api-key-file, WARIFU_API_KEY, WARIFU_API_KEY_FILE
// or the context.
func (f *Flags) Key() (string, error) {
	saved, err := f.loadContext()
	if err != nil {
		return "", err
	}
	variables := f.sys.Env("WARIFU_API_KEY") != "" || f.sys.Env("WARIFU_API_KEY_FILE") != ""
	hasSavedKey := saved != nil && saved.hasKey()
	switch {
	case f.APIKeyFile != "":
		f.keyPath = f.APIKeyFile
		return ReadKey(f.keyPath)
	case hasSavedKey && (f.context != "" || !variables):
		if saved.APIKey == "" {
			f.keyPath = saved.APIKeyFile
		}
		return saved.keyFor(f.Server())
	case f.sys.Env("WARIFU_API_KEY") != "":
		return strings.TrimSpace(strings.TrimPrefix(f.sys.Env("WARIFU_API_KEY"), "\ufeff")), f.checkEnvKeyDestination("WARIFU_API_KEY")
	case variables:
		if err := f.checkEnvKeyDestination("WARIFU_API_KEY_FILE"); err != nil {
			return "", err
		}
		f.keyPath = f.sys.Env("WARIFU_API_KEY_FILE")
		return ReadKey(f.keyPath)
	}
	return "", exit.With(exit.Denied, errors.New("no API key: set WARIFU_API_KEY or WARIFU_API_KEY_FILE, or see 'warifu context add'; 'warifu dev' prints one"))
}

// KeyPath returns the file that [Flags.Key] has read, or "" if the key came from elsewhere.
func (f *Flags) KeyPath() string { return f.keyPath }

// ReadKey reads an API key from a file. A failure is a usage error.
func ReadKey(path string) (string, error) {
	key, err := system.ReadSecretFile(path)
	if err != nil {
		return "", exit.With(exit.Usage, err)
	}
	return key, nil
}

// SDK returns a client of the Go SDK. The caller closes it.
func (f *Flags) SDK(options ...warifu.Option) (*warifu.Client, error) {
	key, err := f.Key()
	if err != nil {
		return nil, err
	}
	credentials := warifu.WithAPIKey(key)
	if key != "" && keyfile.CanFollow(f.keyPath) {
		credentials = warifu.WithAPIKeyFile(f.keyPath)
	}
	options = append(options, credentials, warifu.WithTimeout(f.Timeout), warifu.WithWorker(f.worker))
	transport, err := f.RoundTripper()
	if err != nil {
		return nil, err
	}
	if transport != nil {
		options = append(options, warifu.WithHTTPClient(&http.Client{Transport: transport, CheckRedirect: NoRedirect}))
	}
	c, err := warifu.New(f.Server(), options...)
	if err != nil {
		return nil, exit.With(exit.Usage, err)
	}
	return c, nil
}

// RoundTripper returns a transport with the configured TLS files, or nil if there
// are none.
func (f *Flags) RoundTripper() (http.RoundTripper, error) {
	files := tlsfiles.Client{
		CA:   cmp.Or(f.tlsFiles.CA, f.contextValue(func(c *Context) string { return c.CAFile })),
		Cert: cmp.Or(f.tlsFiles.Cert, f.contextValue(func(c *Context) string { return c.ClientCertFile })),
		Key:  cmp.Or(f.tlsFiles.Key, f.contextValue(func(c *Context) string { return c.ClientKeyFile })),
	}
	if files == (tlsfiles.Client{}) {
		return nil, nil
	}
	config, err := tlsfiles.ClientConfig(files, f.sys.Now)
	if err != nil {
		return nil, exit.With(exit.Usage, err)
	}
	return newTransport(config, f.Timeout), nil
}

// newTransport returns a transport that pings silent HTTP/2 connections. A dead connection then
// closes at about the request timeout, so that a retry can reach another server.
func newTransport(config *tls.Config, timeout time.Duration) *http.Transport {
	ping := min(max(timeout/2, pingMin), pingMax)
	return &http.Transport{
		Proxy: http.ProxyFromEnvironment, ForceAttemptHTTP2: true, TLSHandshakeTimeout: timeout, TLSClientConfig: config,
		DialContext: (&net.Dialer{Timeout: timeout}).DialContext, IdleConnTimeout: idleTimeout,
		HTTP2: &http.HTTP2Config{SendPingTimeout: ping, PingTimeout: ping},
	}
}

// NoRedirect is an http.Client.CheckRedirect that keeps the API key from being
// sent elsewhere.
func NoRedirect(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

// Connection returns an authenticated client for services that the SDK does not
// cover.
func (f *Flags) Connection() (*connect.Client, error) {
	key, err := f.Key()
	if err != nil {
		return nil, err
	}
	f.KeyID, _, _ = tenant.ParseKey(key) // the server rejects a malformed key
	transport, err := f.RoundTripper()
	if err != nil {
		return nil, err
	}
	if transport == nil && strings.HasPrefix(strings.ToLower(f.Server()), "https:") { // only TLS negotiates HTTP/2
		transport = newTransport(nil, f.Timeout)
	}
	file := keyfile.Follow(f.keyPath, key, f.sys.Now, slog.New(slog.DiscardHandler))
	return authorized(&http.Client{Timeout: f.Timeout, Transport: transport, CheckRedirect: NoRedirect}, f.Server(), file.Key), nil
}

// Authorized returns a client that sends an API key with every call.
func Authorized(httpClient *http.Client, url, key string) *connect.Client {
	return authorized(httpClient, url, func() string { return key })
}

func authorized(httpClient *http.Client, url string, key func() string) *connect.Client {
	authorize := func(next connect.ClientFunc) connect.ClientFunc {
		return func(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
			info, ok := connect.CallInfoForClientContext(ctx)
			if !ok {
				ctx, info = connect.NewClientContext(ctx)
			}
			info.RequestHeader().Set("Authorization", "Bearer "+key())
			return next(ctx, spec)
		}
	}
	return connect.NewClient(connecthttp.NewTransport(httpClient, url, connecthttp.WithCompressors()), authorize)
}

// ClaimAdmin returns a client of ClaimAdminService.
func (f *Flags) ClaimAdmin() (warifuv1connect.ClaimAdminServiceClient, error) {
	c, err := f.Connection()
	if err != nil {
		return nil, err
	}
	return warifuv1connect.NewClaimAdminServiceClient(c), nil
}

// Claims returns a client of ClaimService.
func (f *Flags) Claims() (warifuv1connect.ClaimServiceClient, error) {
	c, err := f.Connection()
	if err != nil {
		return nil, err
	}
	return warifuv1connect.NewClaimServiceClient(c), nil
}

// TenantAdmin returns a client of TenantAdminService.
func (f *Flags) TenantAdmin() (warifuv1connect.TenantAdminServiceClient, error) {
	c, err := f.Connection()
	if err != nil {
		return nil, err
	}
	return warifuv1connect.NewTenantAdminServiceClient(c), nil
}

// PlatformAdmin returns a client of PlatformAdminService.
func (f *Flags) PlatformAdmin() (warifuv1connect.PlatformAdminServiceClient, error) {
	c, err := f.Connection()
	if err != nil {
		return nil, err
	}
	return warifuv1connect.NewPlatformAdminServiceClient(c), nil
}

// CheckServerURL validates --url. Its error does not repeat the text, which may
// contain a password.
func CheckServerURL(text string) error {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" || u.User != nil || u.RawQuery != "" || u.Fragment != "" {
		return exit.Usagef("--url must be http://HOST:PORT or https://HOST:PORT, without credentials")
	}
	return nil
}
