// Package cli assembles the command tree and runs it. Its tests run whole command lines in process
// against a fake API, and also cover the packages admincmd, client and plancmd.
package cli

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/admincmd"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/daemon"
	"github.com/warifu/warifu/cmd/warifu/internal/doctor"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/loadcmd"
	"github.com/warifu/warifu/cmd/warifu/internal/once"
	"github.com/warifu/warifu/cmd/warifu/internal/plancmd"
	"github.com/warifu/warifu/cmd/warifu/internal/proxy"
	"github.com/warifu/warifu/cmd/warifu/internal/storecmd"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// Main runs the program with this process's arguments, environment and standard
// streams, and returns the exit code. version is the one set at link time,
// or empty. A test binary calls it from TestMain to act as the program.
func Main(version string) int {
	return Run(context.Background(), system.System{
		Version: version,
		Args:    os.Args[1:],
		Environ: os.Environ(),
		Stdin:   os.Stdin,
		Stdout:  os.Stdout,
		Stderr:  os.Stderr,
		Now:     time.Now,

		ProgressAfter: 2 * time.Second,
		Raise:         exit.BySignal,
	})
}

// Run executes the command line in sys.Args and returns the exit code.
func Run(ctx context.Context, sys system.System) int {
	started := false // set after flags and arguments parse; earlier errors are usage errors
	root := newRoot(&sys, &started)
	root.SetArgs(sys.Args)
	root.SetIn(sys.Stdin)
	root.SetOut(sys.Stdout)
	root.SetErr(sys.Stderr)
	cmd, err := root.ExecuteContextC(ctx)
	if err != nil && !started {
		if _, coded := errors.AsType[*exit.Error](err); !coded {
			err = exit.With(exit.Usage, err)
		}
	}
	return exit.Report(sys.Stderr, cmd.CommandPath(), err)
}

// Root returns the command tree, for checks of its commands and flags.
func Root() *cobra.Command { return newRoot(&system.System{}, new(bool)) }

func newRoot(sys *system.System, started *bool) *cobra.Command {
	root := &cobra.Command{
		Use:   "warifu",
		Short: "Event deduplication and idempotency keys",
		Long: `Warifu is an event deduplication and idempotency-key service. A consumer claims
an event ID, does the work and stores the result. Every redelivery of the event
gets that result, so the work does not run again.

To get started, run 'warifu dev'. It prints an API key and a first request.

Client commands read WARIFU_URL, and WARIFU_API_KEY or WARIFU_API_KEY_FILE.
'warifu context' saves a URL and a key under a name.`,
		Example: `  warifu dev
  warifu once --consumer reports --event-id 2027-01-31 -- ./send-report.sh
  warifu claims list`,
		SilenceUsage:  true,
		SilenceErrors: true,
		Args:          cobra.NoArgs,
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error {
			if err := cmd.ValidateFlagGroups(); err != nil { // cobra checks these only after this hook
				return err
			}
			*started = true
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	root.AddCommand(
		daemon.DevCommand(sys), daemon.ServeCommand(sys), config.Command(sys),
		once.Command(sys), proxy.Command(sys), doctor.Command(sys), plancmd.Command(sys), loadcmd.Command(sys),

		admincmd.ApplyCommand(sys), admincmd.AuditCommand(sys), admincmd.ClaimsCommand(sys), admincmd.ConsumersCommand(sys),
		admincmd.ContextCommand(sys), admincmd.FindingsCommand(sys), admincmd.JobsCommand(sys), admincmd.ResultsCommand(sys),
		admincmd.ExportCommand(sys), admincmd.SweepCommand(sys), admincmd.TenantsCommand(sys), admincmd.UsageCommand(sys),
		admincmd.WebhookCommand(sys),

		storecmd.BackupCommand(sys), storecmd.ConformanceCommand(sys), storecmd.JournalCommand(sys), storecmd.MigrateCommand(sys),
		storecmd.InitCommand(sys), storecmd.StoreCommand(sys),

		// These commands call a server, but get one subcommand that works on the store or its
		// backups directly.
		withSubcommand(admincmd.BackupsCommand(sys), storecmd.BackupsVerifyCommand(sys)),
		withSubcommand(admincmd.DataKeysCommand(sys), storecmd.DataKeysRewrapCommand(sys)),
		withSubcommand(admincmd.KeysCommand(sys), storecmd.KeysBootstrapCommand(sys)),
		admincmd.ClockCommand(sys), admincmd.GroupsCommand(sys), admincmd.SessionsCommand(sys),
		withSubcommand(admincmd.RestoreCommand(sys), storecmd.RestoreFromCommand(sys)),

		newInbox(sys), newOutbox(sys), newManual(sys), newVersion(sys),
		&cobra.Command{Use: "exit-codes", Short: "List the exit codes", Long: exit.Help},
	)
	groupCommands(root)
	cmdline.UseSharedParsers(root)
	return root
}

func withSubcommand(parent, child *cobra.Command) *cobra.Command {
	parent.AddCommand(child)
	return parent
}
