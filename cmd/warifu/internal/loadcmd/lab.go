package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/spf13/cobra"

	"github.com/warifu/warifu/loadtest/lab"
	"github.com/warifu/warifu/loadtest/scenario"
)

// withLab does something while the servers run that a scenario wants for itself,
// with the flags set to them; without a lab it just does it.
func (f *loadFlags) withLab(ctx context.Context, sys *system, s *scenario.Scenario, do func() error) error {
	if s.Lab == nil {
		return do()
	}
	for _, name := range []string{"context", "url", "api-key-file", "ca-file", "client-cert-file", "client-key-file", "key", "metrics", "allow-host"} {
		if f.client.cmd.Flags().Changed(name) {
			return usageError("the scenario has servers of its own (lab): --%s is about another", name)
		}
	}
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find this program: %w", err)
	}
	l, err := lab.New(lab.Config{Scenario: s, Program: self, Env: outsideEnv(sys.environ), Clock: sys.now})
	if err != nil {
		return exit(exitUsage, err)
	}
	if err := l.Start(ctx); err != nil {
		return exit(exitUnavailable, err)
	}
	f.lab, f.client.url, f.client.apiKeyFile = l, l.URL(), l.KeyFile()
	return errors.Join(do(), l.Close())
}

// outsideEnv is the environment without settings of this program: servers of a lab
// have those of the scenario.
func outsideEnv(environ []string) []string {
	kept := make([]string, 0, len(environ))
	for _, entry := range environ {
		if !strings.HasPrefix(entry, envPrefix) {
			kept = append(kept, entry)
		}
	}
	return kept
}

// through spreads the load over the servers of a lab; nil: there is none.
func (f *loadFlags) through() func(http.RoundTripper) http.RoundTripper {
	if f.lab == nil {
		return nil
	}
	return f.lab.Balance
}

// newLoadtestServer is what labs start: 'warifu dev' with a disk that can be slowed.
func newLoadtestServer(sys *system) *cobra.Command {
	var delays string
	cmd := &cobra.Command{Use: "server", Short: "A server of a load test's own", Hidden: true, Args: cobra.NoArgs}
	configFlags(cmd, devDefault)
	cmd.Flags().StringVar(&delays, "sync-delay-file", "", "a file that says how much longer each sync of the embedded store takes; empty: none")
	cmd.RunE = func(*cobra.Command, []string) error {
		c, err := loadConfig(sys, cmd.Flags(), devDefault)
		if err != nil {
			return err
		}
		slowed := *sys
		if delays != "" {
			slowed.disk = lab.SlowDisk(vfs.Default, delays)
		}
		return runDev(cmd, &slowed, c)
	}
	return cmd
}
