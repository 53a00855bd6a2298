package loadcmd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/daemon"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/loadtest/lab"
	"github.com/warifu/warifu/loadtest/scenario"
)

// withLab runs the callback. If the load test scenario has a lab (dedicated servers for fault
// injection), it first starts those servers and points the client flags at them.
func (f *runFlags) withLab(ctx context.Context, sys *system.System, s *scenario.Scenario, fn func() error) error {
	if s.Lab == nil {
		return fn()
	}
	for _, name := range []string{"context", "url", "api-key-file", "ca-file", "client-cert-file", "client-key-file", "key", "metrics", "allow-host"} {
		if f.client.Cmd.Flags().Changed(name) {
			return exit.Usagef("--%s cannot be used with a scenario that starts its own servers (lab)", name)
		}
	}
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("locate the warifu executable: %w", err)
	}
	l, err := lab.New(lab.Config{Scenario: s, Program: self, Env: withoutWarifuEnv(sys.Environ), Clock: sys.Now})
	if err != nil {
		return exit.With(exit.Usage, err)
	}
	if err := l.Start(ctx); err != nil {
		return exit.With(exit.Unavailable, err)
	}
	f.lab, f.client.URL, f.client.APIKeyFile = l, l.URL(), l.KeyFile()
	return errors.Join(fn(), l.Close())
}

// withoutWarifuEnv drops WARIFU_* variables, so that only the scenario configures lab servers.
func withoutWarifuEnv(environ []string) []string {
	return slices.DeleteFunc(append([]string{}, environ...), func(entry string) bool { return strings.HasPrefix(entry, config.EnvPrefix) })
}

// balancer returns a transport wrapper that spreads load over the lab's servers, or nil.
func (f *runFlags) balancer(s *scenario.Scenario) func(http.RoundTripper) http.RoundTripper {
	if f.lab == nil || s.Lab.Replicas == 1 {
		return nil
	}
	return f.lab.Balance
}

// newLoadtestServer returns the command that runs a lab server: `warifu dev` with injectable disk
// latency.
func newLoadtestServer(sys *system.System) *cobra.Command {
	var delays string
	cmd := &cobra.Command{
		Use: "server", Short: "Run a server for a lab scenario (used internally by 'warifu loadtest run')", Hidden: true, Args: cobra.NoArgs,
		Example: `  warifu loadtest server --sync-delay-file sync-delay`,
	}
	config.BindFlags(cmd, config.DevDefault)
	cmd.Flags().StringVar(&delays, "sync-delay-file", "", "file that holds a delay to add to each sync of the embedded store")
	cmd.RunE = func(*cobra.Command, []string) error {
		c, err := config.Load(sys, cmd.Flags(), config.DevDefault)
		if err != nil {
			return err
		}
		slowed := *sys
		if delays != "" {
			slowed.Disk = lab.SlowDisk(vfs.Default, delays)
		}
		return daemon.RunDev(cmd, &slowed, c)
	}
	return cmd
}
