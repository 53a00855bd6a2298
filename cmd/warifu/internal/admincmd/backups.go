package admincmd

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/cmd/warifu/internal/task"
	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

const backupPollInterval = time.Second

// BackupsCommand returns `warifu backups`. Package storecmd provides the verify subcommand.
func BackupsCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "backups", Short: "Manage a running server's backups of its embedded store",
		Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long: `A server with an embedded store and a backup_dir creates backups while it runs, on
request and at the backup_every interval. The backups stay on the server's disk, so
copy them to another machine and check the copies with 'warifu backups verify'. The
other subcommands call the server and require a platform admin key.

To restore a backup, use 'warifu restore from'. To back up a store whose server is
stopped, use 'warifu backup'.`,
		Example: `  warifu backups make --reason "before the upgrade"
  warifu backups list`,
	}
	cmd.AddCommand(newBackupsMake(sys), newBackupsList(sys), newBackupsDelete(sys))
	return cmd
}

type backupsCommand struct {
	baseCommand
	api warifuv1connect.PlatformAdminServiceClient
}

func (c *backupsCommand) connect() (err error) {
	if err := c.out.Validate(); err != nil {
		return err
	}
	c.api, err = c.client.PlatformAdmin()
	return err
}

func (c *backupsCommand) list(ctx context.Context) (*warifuv1.ListBackupsResponse, error) {
	return client.Call(ctx, &c.client, c.api.ListBackups, &warifuv1.ListBackupsRequest{})
}

func newBackupsMake(sys *system.System) *cobra.Command {
	var c backupsCommand
	var noWait bool
	cmd := &cobra.Command{
		Use: "make", Short: "Create a backup and wait for it to finish", Args: cobra.NoArgs,
		Long: `Creates a backup while the server keeps serving requests. The backup contains every
write acknowledged before the command started, and may contain later ones. The exit
code is 1 if the backup fails.`,
		Example: `  warifu backups make --reason "before the upgrade"`,
	}
	c.bindBase(sys, cmd)
	c.change.Bind(sys, cmd)
	cmd.Flags().BoolVar(&noWait, "no-wait", false, "return as soon as the backup has started")
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := c.connect(); err != nil {
			return err
		}
		return c.create(cmd.Context(), noWait)
	}
	return cmd
}

func (c *backupsCommand) create(ctx context.Context, noWait bool) error {
	if err := c.change.Prepare(); err != nil {
		return err
	}
	var b *warifuv1.Backup
	err := c.change.Apply(ctx, "", false, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
		resp, err := client.CallOnce(ctx, &c.client, c.api.StartBackup, &warifuv1.StartBackupRequest{Change: c.change.Message(0, dryRun)})
		b = resp.GetBackup()
		return nil, err
	})
	if err != nil || c.change.DryRun {
		return err
	}
	if !noWait {
		if b, err = c.wait(ctx, b.GetName()); err != nil {
			return err
		}
	}
	return client.PrintMessage(c.sys, &c.out, b, func(w io.Writer) { printBackup(w, b) })
}

func (c *backupsCommand) wait(ctx context.Context, name string) (*warifuv1.Backup, error) {
	work := task.Start(c.sys, "backing up", "the backup continues on the server, and 'warifu backups list' shows its state")
	defer work.Stop()
	for {
		all, err := c.list(ctx)
		if err != nil {
			return nil, err
		}
		b := findBackup(all.GetBackups(), name)
		switch b.GetState() {
		case warifuv1.BackupState_BACKUP_STATE_WHOLE:
			return b, nil
		case warifuv1.BackupState_BACKUP_STATE_RUNNING:
			work.Setf("backing up: %d%%", b.GetPercentDone())
		default:
			return nil, fmt.Errorf("the backup failed: %s", output.OrDash(output.Plain(all.GetLastError())))
		}
		if backoff.Sleep(ctx, backupPollInterval) != nil {
			return nil, context.Cause(ctx)
		}
	}
}

// findBackup returns the named backup, or a placeholder with no state if it is missing.
func findBackup(all []*warifuv1.Backup, name string) *warifuv1.Backup {
	for _, b := range all {
		if b.GetName() == name {
			return b
		}
	}
	return &warifuv1.Backup{Name: name}
}

func printBackup(w io.Writer, b *warifuv1.Backup) {
	output.Row(w, "backup", output.OrDash(output.Plain(b.GetName())))
	output.Row(w, "state", output.Enum(b.GetState(), "BACKUP_STATE_"))
	if b.GetState() == warifuv1.BackupState_BACKUP_STATE_WHOLE {
		output.Row(w, "as of", output.Time(b.GetOf()))
		output.Row(w, "files", output.Number(int64(b.GetFiles())))
		output.Row(w, "size", format.Size(float64(b.GetBytes())))
	}
}

func newBackupsList(sys *system.System) *cobra.Command {
	var c backupsCommand
	cmd := &cobra.Command{
		Use: "list", Short: "List the backups in the server's backup directory, newest first", Args: cobra.NoArgs,
		Example: "  warifu backups list",
	}
	c.bindBase(sys, cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := c.connect(); err != nil {
			return err
		}
		all, err := c.list(cmd.Context())
		if err != nil {
			return err
		}
		return client.PrintMessage(c.sys, &c.out, all, func(w io.Writer) {
			output.Row(w, "BACKUP", "STATE", "AS OF", "FILES", "SIZE")
			for _, b := range all.GetBackups() {
				output.Row(w, output.Plain(b.GetName()), output.Enum(b.GetState(), "BACKUP_STATE_"), output.Time(b.GetOf()),
					output.Number(int64(b.GetFiles())), format.Size(float64(b.GetBytes())))
			}
			if all.GetLastError() != "" {
				output.Row(w, "the last backup failed: "+output.Plain(all.GetLastError()))
			}
		})
	}
	return cmd
}

func newBackupsDelete(sys *system.System) *cobra.Command {
	var c backupsCommand
	cmd := &cobra.Command{
		Use: "delete NAME", Short: "Delete a backup from the server's backup directory", Args: cobra.ExactArgs(1),
		Example: `  warifu backups delete backup-20270131T020000Z --reason "copied to the archive"`,
	}
	c.bindBase(sys, cmd)
	c.change.Bind(sys, cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := c.connect(); err != nil {
			return err
		}
		if err := c.change.Prepare(); err != nil {
			return err
		}
		return c.change.Apply(cmd.Context(), args[0], true, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
			_, err := client.Call(ctx, &c.client, c.api.DeleteBackup, &warifuv1.DeleteBackupRequest{Name: args[0], Change: c.change.Message(0, dryRun)})
			return nil, err
		})
	}
	return cmd
}
