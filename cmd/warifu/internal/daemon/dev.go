package daemon

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"path/filepath"
	"text/template"

	"github.com/google/uuid"
	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/server/console"
	"github.com/warifu/warifu/server/docs"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/registry"
)

const (
	devTenantName   = "dev"
	devKeyFile      = "dev.key"
	devOperatorFile = "dev-platform.key"
)

// DevCommand returns `warifu dev`.
func DevCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "dev", Short: "Start a server to develop against: one tenant, one key, no configuration", GroupID: cmdline.GroupServer, Args: cobra.NoArgs,
		Long: `Starts a server with the tenant "dev" and the embedded store in --data. Its API
key is made once, printed, and kept in <data>/dev.key; a second one, of the
platform, is kept in <data>/dev-platform.key for 'warifu tenants'. Claims are as durable as
with 'serve': stop it, kill it, start it again, and duplicates are still
answered.

With --store the claims are in a database, and only the keys are in --data's
default place, ./warifu-data.

It listens on loopback only unless told otherwise, and has /metrics there;
--metrics-listen gives them an address of their own. Where others can reach it,
that is the only way to have them.

The consumers "loadtest", "loadtest-hold" (HOLD) and "loadtest-other" (sliding)
are declared with the label "loadtest", unless they were declared or deleted
before; all other names may be used undeclared.`,
	}
	config.BindFlags(cmd, config.DevDefault)
	cmd.RunE = func(*cobra.Command, []string) error {
		c, err := config.Load(sys, cmd.Flags(), config.DevDefault)
		if err != nil {
			return err
		}
		if len(c.Tenants) > 0 {
			return exit.Usagef("'warifu dev' has one tenant of its own; start configured tenants with 'warifu serve'")
		}
		return RunDev(cmd, sys, c)
	}
	return cmd
}

// RunDev runs the server of `warifu dev` until it is stopped.
func RunDev(cmd *cobra.Command, sys *system.System, c *config.Config) error {
	if err := c.CheckServing(sys); err != nil {
		return err
	}
	d, err := newDaemon(sys, c)
	if err != nil {
		return err
	}
	warnOfOpenData(d.log, c.Data) // with a database, too: the keys are there
	warnOfShortGrace(d.log, c)
	var key string
	d.metricsBeside = true
	d.table = func() (*tenant.Table, error) { return tenant.NewTable(nil) }
	d.prepare = func(ctx context.Context, reg registry.Registry) error {
		if err := devTenantStays(ctx, reg, c); err != nil {
			return err
		}
		text, team, err := devKey(c.Data, devKeyFile)
		if err != nil {
			return err
		}
		key = text
		_, operator, err := devKey(c.Data, devOperatorFile)
		if err != nil {
			return err
		}
		if err := seed(ctx, reg, team, operator); err != nil {
			return fmt.Errorf("make the tenant %q: %w", devTenantName, err)
		}
		return nil
	}
	d.ready = func(address net.Addr) error {
		if !isLoopback(address) && c.TLSCert == "" {
			d.log.Warn("the API is open to the network, without TLS; its only protection is the key", "listen", address.String())
		}
		url, page, documents := urlOf(address, c.TLSCert != ""), "", ""
		if c.Console {
			page = url + c.PublicPath + console.Path
		}
		if c.Docs {
			documents = url + c.PublicPath + docs.Path
		}
		return greet(sys.Stdout, welcome{
			URL: url, Console: page, Docs: documents, Key: key, Data: where(c.Target()), KeyFile: system.Absolute(filepath.Join(c.Data, devKeyFile)),
			Program: system.Program(), EventID: "order-" + uuid.NewString()[:8], AttemptID: uuid.NewString(),
		})
	}
	return d.run(cmd.Context())
}

// devTenantStays refuses a store whose development tenant is being deleted: the
// key that would be printed could do nothing.
func devTenantStays(ctx context.Context, reg registry.Registry, c *config.Config) error {
	known, err := reg.Load(ctx, 0)
	if err != nil {
		return fmt.Errorf("look for the tenant %q: %w", devTenantName, err)
	}
	for i := range known.Tenants {
		if t := &known.Tenants[i]; !t.Deleted && t.Name == devTenantName && t.State == registry.TenantDeleting {
			return exit.With(exit.Precondition, fmt.Errorf(
				"the tenant %q of %s is being deleted, and its name is free when its records are gone: let 'warifu serve --store %s' finish that in a minute or more, or take another place with --data or --store",
				devTenantName, c.Target(), output.ShellWord(c.Target().String())))
		}
	}
	return nil
}

// where is how people call a store's place.
func where(t config.Target) string {
	if t.IsSQL() {
		return t.String()
	}
	return t.Dir
}

// devKey returns the key kept in a file of dir, or makes it. With a database for a store,
// several processes may do so at once: they come to the same key.
func devKey(dir, file string) (string, tenant.Key, error) {
	path := filepath.Join(dir, file)
	text, err := system.ReadSecretFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		made, key := tenant.NewKey(devTenantName)
		if err = system.WriteSecretFile(path, made); !errors.Is(err, fs.ErrExist) {
			return made, key, err
		}
		text, err = system.ReadSecretFile(path) // another process was faster
	}
	if err != nil {
		return "", tenant.Key{}, err
	}
	id, secret, ok := tenant.ParseKey(text)
	if !ok {
		return "", tenant.Key{}, fmt.Errorf("%s holds no API key; delete it to have a new one made", path)
	}
	return text, tenant.Key{ID: id, SecretSHA256: sha256.Sum256([]byte(secret))}, nil
}

// welcome is what `warifu dev` says first.
type welcome struct {
	URL, Key, KeyFile, Data, Program, EventID, AttemptID string
	Console, Docs                                        string // "": there is none
}

func greet(w io.Writer, about welcome) error {
	if err := welcomeText.Execute(w, about); err != nil {
		return fmt.Errorf("print the welcome: %w", err)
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

It is granted; sent again it is the same grant, and with another attemptId it is
in progress. Complete it with the fence that the grant names in place of FENCE,
and every later claim replays the result ("cmVzZXJ2ZWQgMw==" is "reserved 3"):

  curl -sS {{.URL}}/warifu.v1.ClaimService/Complete \
    -H 'Authorization: Bearer {{.Key}}' \
    -H 'Content-Type: application/json' \
    -d '{"consumer":"inventory","eventId":"{{.EventID}}","attemptId":"{{.AttemptID}}","fence":"FENCE","completion":{"outcome":"OUTCOME_SUCCEEDED","result":"cmVzZXJ2ZWQgMw=="}}'

Then, in another terminal (the second 'once' replays the first):

  export WARIFU_URL={{sh .URL}} WARIFU_API_KEY_FILE={{sh .KeyFile}}
  {{sh .Program}} once --consumer demo --event-id hello-1 -- date
  {{sh .Program}} once --consumer demo --event-id hello-1 -- date
  {{sh .Program}} claims list

Stop with Ctrl-C; what was acknowledged is kept.
`))

// urlOf is where a client on this machine finds the listener.
func urlOf(address net.Addr, secure bool) string {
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
