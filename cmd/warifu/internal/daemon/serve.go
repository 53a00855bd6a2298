package daemon

import (
	"net"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/server/tenant"
)

// ServeCommand returns `warifu serve`.
func ServeCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "serve", Short: "Run a production server", Args: cobra.NoArgs,
		Long: `Runs a server for the tenants in the store. 'warifu init' sets up a new store and
writes a configuration file. Changes to tenants and keys take effect on every
server within 5s.

Flags override WARIFU_* variables, which override the configuration file. The
flag --log-level is log_level in the file. An unknown name is an error.

The file can also define tenants. They take precedence over tenants in the store,
and the API cannot change them. 'warifu keys new' generates their keys.

  listen: 127.0.0.1:8080
  data: /var/lib/warifu
  tenants:
    - id: 1                    # never reuse an ID, even for the same name
      name: shop
      strict: true             # reject undeclared consumers
      keys:
        - id: "3v8kq2m4x7np5rwt"
          secret_sha256: "64 hexadecimal digits"
          scopes: [claim, read]
      consumers:
        - name: inventory
          redelivery_window: 4h
          lease_default: 30s
          on_lease_loss: REGRANT      # or HOLD
          on_unavailable: FAIL_CLOSED # or FAIL_OPEN

Several servers can share a database. Set store to a postgres:// or cockroach://
URL in place of data, and run 'warifu migrate up' first. A server exits with
code 6 if the schema is too old.

On SIGTERM the server fails /readyz, waits for drain_delay, finishes requests in
flight and closes the store. A second signal stops it immediately. No
acknowledged write is lost.

On SIGHUP the server rereads the credentials in store_file, the TLS files and
webhook_secret_file. Other settings need a restart.`,
		Example: `  warifu serve --data /var/lib/warifu --console
  warifu serve --config /etc/warifu/warifu.yaml
  warifu serve --store-file /run/secrets/store-url --quota-bytes 10GiB`,
	}
	config.BindFlags(cmd, config.ServeDefault)
	cmd.RunE = func(*cobra.Command, []string) error {
		c, err := config.Load(sys, cmd.Flags(), config.ServeDefault)
		if err != nil {
			return err
		}
		table, err := config.TenantTable(c.Tenants)
		if err != nil {
			return err
		}
		if err := c.CheckServing(sys); err != nil {
			return err
		}
		d, err := newDaemon(sys, c)
		if err != nil {
			return err
		}
		warnIfGraceTooShort(d.log, c)
		d.loadTenants = func() (*tenant.Table, error) { return table, nil }
		d.onReady = func(address net.Addr) error {
			d.log.Info("ready", "listen", address.String(), "store", c.Target().String(), "tenants", len(c.Tenants), "version", d.sys.Build().Version)
			return nil
		}
		return d.run(cmd.Context())
	}
	return cmd
}
