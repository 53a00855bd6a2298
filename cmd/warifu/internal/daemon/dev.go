package daemon

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"
	"text/template"
	"uuid"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/demo"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/server/console"
	"github.com/warifu/warifu/server/docs"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/registry"
)

const (
	devTenantName      = "dev"
	devKeyFile         = "dev.key"
	devPlatformKeyFile = "dev-platform.key"
)

// DevCommand returns `warifu dev`.
func DevCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "dev", Short: "Run a development server with a ready-made tenant and API key", Args: cobra.NoArgs,
		Long: `Runs a server with the tenant "dev" and the embedded store in --data. The first
start creates an API key in DATA/dev.key and a platform admin key in
DATA/dev-platform.key. Claims are as durable as with 'warifu serve'.

With --store, claims go to a database and the key files go to ./warifu-data.

By default the server listens on loopback and serves /metrics on the same address.
On any other address, set --metrics-listen to get metrics.

The tenant accepts any consumer name. The server also declares the consumers
"loadtest", "loadtest-hold" (HOLD) and "loadtest-other" (sliding retention) with
the label "loadtest", unless you have declared or deleted them.

With --demo, the server also sends itself the traffic of a small shop, so that the
console has something to show. The demo adds consumers with the label "demo" and API
keys in DATA/demo-*.key. It never changes your own consumers or records.`,
		Example: `  warifu dev
  warifu dev --demo
  warifu dev --listen 127.0.0.1:8081 --data /tmp/warifu`,
	}
	config.BindFlags(cmd, config.DevDefault)
	withDemo := cmd.Flags().Bool("demo", false, "send sample traffic, including duplicates, a mismatch and crashed workers")
	cmd.RunE = func(*cobra.Command, []string) error {
		c, err := config.Load(sys, cmd.Flags(), config.DevDefault)
		if err != nil {
			return err
		}
		if len(c.Tenants) > 0 {
			return exit.Usagef("'warifu dev' serves only its own tenant; use 'warifu serve' for tenants in a configuration file")
		}
		if *withDemo && c.TLSCert != "" {
			return exit.Usagef("--demo cannot be used with TLS; unset tls_cert_file")
		}
		return runDev(cmd, sys, c, *withDemo)
	}
	return cmd
}

// RunDev runs the server of `warifu dev` until it is stopped.
func RunDev(cmd *cobra.Command, sys *system.System, c *config.Config) error {
	return runDev(cmd, sys, c, false)
}

func runDev(cmd *cobra.Command, sys *system.System, c *config.Config, withDemo bool) error {
	if err := c.CheckServing(sys); err != nil {
		return err
	}
	d, err := newDaemon(sys, c)
	if err != nil {
		return err
	}
	warnIfGraceTooShort(d.log, c)
	var key string
	d.metricsOnAPI = true
	d.loadTenants = func() (*tenant.Table, error) { return tenant.NewTable(nil) }
	d.prepareRegistry = func(ctx context.Context, reg registry.Registry) error {
		if err := checkDevTenantNotDeleting(ctx, reg, c); err != nil {
			return err
		}
		text, tenantKey, err := loadOrCreateDevKey(c.Data, devKeyFile)
		if err != nil {
			return err
		}
		key = text
		_, platformKey, err := loadOrCreateDevKey(c.Data, devPlatformKeyFile)
		if err != nil {
			return err
		}
		if err := seed(ctx, reg, tenantKey, platformKey); err != nil {
			return fmt.Errorf("create the tenant %q: %w", devTenantName, err)
		}
		return nil
	}
	// The demo stops at the first signal, so that it sends nothing to a draining server.
	demoCtx, stopDemo := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM)
	var traffic sync.WaitGroup
	defer traffic.Wait()
	defer stopDemo()
	d.onReady = func(address net.Addr) error {
		if !isLoopback(address) && c.TLSCert == "" {
			d.log.Warn("the API is reachable from the network without TLS; only the API key protects it", "listen", address.String())
		}
		url, consoleURL, docsURL := localURL(address, c.TLSCert != ""), "", ""
		if c.Console {
			consoleURL = url + c.PublicPath + console.Path
		}
		if c.Docs {
			docsURL = url + c.PublicPath + docs.Path
		}
		var examples []demo.Example
		if withDemo {
			shop, err := demo.Prepare(demoCtx, demo.Config{URL: url, AdminKey: key, KeyDir: c.Data, Logger: d.log})
			if err != nil {
				if demoCtx.Err() != nil {
					return nil //nolint:nilerr // a signal interrupted the setup, so shut down normally
				}
				return err
			}
			examples = shop.Examples()
			traffic.Go(func() {
				defer shop.Close()
				shop.Run(demoCtx)
			})
		}
		return printWelcome(sys.Stdout, welcome{
			URL: url, Console: consoleURL, Docs: docsURL, Key: key, Data: storeLocation(c.Target()), KeyFile: system.Absolute(filepath.Join(c.Data, devKeyFile)),
			Program: system.Program(), EventID: "order-" + uuid.New().String()[:8], AttemptID: uuid.New().String(), Examples: examples,
		})
	}
	return d.run(cmd.Context())
}

// checkDevTenantNotDeleting fails if the "dev" tenant is being deleted. The startup message would
// otherwise print an API key that does not work.
func checkDevTenantNotDeleting(ctx context.Context, reg registry.Registry, c *config.Config) error {
	snapshot, err := reg.Load(ctx, 0)
	if err != nil {
		return fmt.Errorf("load the tenant %q: %w", devTenantName, err)
	}
	for i := range snapshot.Tenants {
		if t := &snapshot.Tenants[i]; !t.Deleted && t.Name == devTenantName && t.State == registry.TenantDeleting {
			return exit.With(exit.Precondition, fmt.Errorf(
				"the tenant %q of %s is being deleted; run 'warifu serve --store %s' until the deletion finishes (a minute or more), or choose another --data or --store",
				devTenantName, c.Target(), output.ShellWord(c.Target().String())))
		}
	}
	return nil
}

// storeLocation returns the store's directory or masked URL, for display.
func storeLocation(t config.Target) string {
	if t.IsSQL() {
		return t.String()
	}
	return t.Dir
}

// loadOrCreateDevKey reads an API key from dir/file, or generates and saves one. With a SQL store,
// dir is not locked, so several servers may race here. They all get the same key.
func loadOrCreateDevKey(dir, file string) (string, tenant.Key, error) {
	path := filepath.Join(dir, file)
	text, err := system.ReadSecretFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		generated, key := tenant.NewKey(devTenantName)
		if err = system.WriteSecretFile(path, generated); !errors.Is(err, fs.ErrExist) {
			return generated, key, err
		}
		text, err = system.ReadSecretFile(path) // another process created it first
	}
	if err != nil {
		return "", tenant.Key{}, err
	}
	id, secret, ok := tenant.ParseKey(text)
	if !ok {
		return "", tenant.Key{}, fmt.Errorf("%s contains no valid API key; delete the file to generate a new key", path)
	}
	return text, tenant.Key{ID: id, SecretSHA256: sha256.Sum256([]byte(secret))}, nil
}

// welcome holds the values for the startup message of `warifu dev`.
type welcome struct {
	URL, Key, KeyFile, Data, Program, EventID, AttemptID string
	Console, Docs                                        string // URLs; empty if disabled
	Examples                                             []demo.Example
}

// printWelcome uses a single write. The server is already logging, and a log line between two writes
// would split the address or the key where both streams go to one terminal or file.
func printWelcome(w io.Writer, data welcome) error {
	var text bytes.Buffer
	if err := welcomeText.Execute(&text, data); err != nil {
		return fmt.Errorf("render the startup message: %w", err)
	}
	if _, err := text.WriteTo(w); err != nil {
		return fmt.Errorf("print the startup message: %w", err)
	}
	return nil
}

var welcomeText = template.Must(template.New("welcome").Funcs(template.FuncMap{"sh": output.ShellWord}).Parse(
	`warifu dev listens on {{.URL}}

  API key  {{.Key}}
  kept in  {{.KeyFile}}
  data in  {{.Data}}
{{if .Console}}  console  {{.Console}} (sign in with the key)
{{end}}{{if .Docs}}  docs     {{.Docs}}
{{end}}
Claim an event:

  curl -sS {{.URL}}/warifu.v1.ClaimService/Claim \
    -H 'Authorization: Bearer {{.Key}}' \
    -H 'Content-Type: application/json' \
    -d '{"consumer":"inventory","eventId":"{{.EventID}}","attemptId":"{{.AttemptID}}","lease":"300s"}'

The server grants the claim. The same request gets the same grant, and another
attemptId gets IN_PROGRESS. To complete the event, replace FENCE with the grant's
fencing token. Later claims replay the result (base64 for "reserved 3"):

  curl -sS {{.URL}}/warifu.v1.ClaimService/Complete \
    -H 'Authorization: Bearer {{.Key}}' \
    -H 'Content-Type: application/json' \
    -d '{"consumer":"inventory","eventId":"{{.EventID}}","attemptId":"{{.AttemptID}}","fence":"FENCE","completion":{"outcome":"OUTCOME_SUCCEEDED","result":"cmVzZXJ2ZWQgMw=="}}'

Or deduplicate a command in another terminal. The second call replays the first:

  export WARIFU_URL={{sh .URL}} WARIFU_API_KEY_FILE={{sh .KeyFile}}
  {{sh .Program}} once --consumer demo --event-id hello-1 -- date
  {{sh .Program}} once --consumer demo --event-id hello-1 -- date
  {{sh .Program}} claims list
{{with .Examples}}
Demo traffic is running. Paste one of these IDs into the console's search box, or
pass it to '{{sh $.Program}} claims explain':

{{range .}}  {{.EventID}}  {{.Description}}
{{end}}{{end}}
Stop with Ctrl-C. Acknowledged claims survive a restart.
`))

// localURL returns the listener's URL for clients on this machine.
func localURL(address net.Addr, secure bool) string {
	scheme := "http://"
	if secure {
		scheme = "https://"
	}
	tcp, ok := address.(*net.TCPAddr)
	if ok && tcp.IP.IsUnspecified() {
		return fmt.Sprintf("%s127.0.0.1:%d", scheme, tcp.Port)
	}
	return scheme + address.String()
}
