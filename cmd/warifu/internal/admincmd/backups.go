package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/storage/pebble"
)

// backupLookEvery is how often a command that waits for a backup asks for it.
const backupLookEvery = time.Second

func newBackups(sys *system) *cobra.Command {
	cmd := &cobra.Command{
		Use: "backups", Short: "Backups that a server makes of its embedded store; needs a key of the platform", GroupID: groupAdmin, Args: cobra.NoArgs, RunE: needsCommand,
		Long: `A server with an embedded store and a backup_dir makes backups while it runs: when
asked, and every backup_every. They lie on its disk: copy them elsewhere, and look at
the copies with 'warifu backups verify'. 'warifu restore from' makes a store of one;
'warifu backup' makes one without a server.`,
	}
	cmd.AddCommand(newBackupsMake(sys), newBackupsList(sys), newBackupsDelete(sys), newBackupsVerify(sys))
	return cmd
}

// backupsCommand is a command about a server's backups.
type backupsCommand struct {
	sys    *system
	client clientFlags
	change changeFlags
	out    output
	api    warifuv1connect.PlatformAdminServiceClient
}

func (c *backupsCommand) bind(sys *system, cmd *cobra.Command) {
	c.sys = sys
	c.client.bind(sys, cmd)
	c.out.bind(cmd)
}

// find checks the output flag and finds the service.
func (c *backupsCommand) find() error {
	if err := c.out.validate(); err != nil {
		return err
	}
	conn, err := c.client.connection()
	if err != nil {
		return err
	}
	c.api = warifuv1connect.NewPlatformAdminServiceClient(conn)
	return nil
}

func (c *backupsCommand) list(ctx context.Context) (*warifuv1.ListBackupsResponse, error) {
	return call(ctx, &c.client, c.api.ListBackups, &warifuv1.ListBackupsRequest{})
}

func newBackupsMake(sys *system) *cobra.Command {
	var c backupsCommand
	var noWait bool
	cmd := &cobra.Command{
		Use: "make", Short: "Make a backup, and wait until it is whole", Args: cobra.NoArgs,
		Long: `Makes a backup of a store that goes on meanwhile. It has everything that was
acknowledged before the call, and some of what came later. Exit code 1: it failed.`,
	}
	c.bind(sys, cmd)
	c.change.bind(sys, cmd)
	cmd.Flags().BoolVar(&noWait, "no-wait", false, "return when it is begun")
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := c.find(); err != nil {
			return err
		}
		return c.make(cmd.Context(), noWait)
	}
	return cmd
}

func (c *backupsCommand) make(ctx context.Context, noWait bool) error {
	if err := c.change.prepare(); err != nil {
		return err
	}
	var b *warifuv1.Backup
	err := c.change.make(ctx, "", false, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
		a, err := callOnce(ctx, &c.client, c.api.StartBackup, &warifuv1.StartBackupRequest{Change: c.change.change(0, dryRun)})
		b = a.GetBackup()
		return nil, err
	})
	if err != nil || c.change.dryRun {
		return err
	}
	if !noWait {
		if b, err = c.wait(ctx, b.GetName()); err != nil {
			return err
		}
	}
	return printMessage(c.sys, &c.out, b, func(w io.Writer) { printBackup(w, b) })
}

// wait waits until a backup is whole, or failed.
func (c *backupsCommand) wait(ctx context.Context, name string) (*warifuv1.Backup, error) {
	for {
		all, err := c.list(ctx)
		if err != nil {
			return nil, err
		}
		b := named(all.GetBackups(), name)
		switch b.GetState() {
		case warifuv1.BackupState_BACKUP_STATE_WHOLE:
			return b, nil
		case warifuv1.BackupState_BACKUP_STATE_RUNNING:
		default:
			return nil, fmt.Errorf("the backup failed: %s", orDash(plain(all.GetLastError())))
		}
		if !wait(ctx, backupLookEvery) {
			return nil, context.Cause(ctx)
		}
	}
}

// named is the backup of that name; one without a state where there is none.
func named(all []*warifuv1.Backup, name string) *warifuv1.Backup {
	for _, b := range all {
		if b.GetName() == name {
			return b
		}
	}
	return &warifuv1.Backup{Name: name}
}

func printBackup(w io.Writer, b *warifuv1.Backup) {
	row(w, "backup", orDash(plain(b.GetName())))
	row(w, "state", word(b.GetState(), "BACKUP_STATE_"))
	if b.GetState() == warifuv1.BackupState_BACKUP_STATE_WHOLE {
		row(w, "of", instant(b.GetOf()))
		row(w, "files", number(int64(b.GetFiles())))
		row(w, "bytes", number(b.GetBytes()))
	}
}

func newBackupsList(sys *system) *cobra.Command {
	var c backupsCommand
	cmd := &cobra.Command{Use: "list", Short: "Show the backups in the server's folder, newest first", Args: cobra.NoArgs}
	c.bind(sys, cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := c.find(); err != nil {
			return err
		}
		all, err := c.list(cmd.Context())
		if err != nil {
			return err
		}
		return printMessage(c.sys, &c.out, all, func(w io.Writer) {
			row(w, "BACKUP", "STATE", "OF", "FILES", "BYTES")
			for _, b := range all.GetBackups() {
				row(w, plain(b.GetName()), word(b.GetState(), "BACKUP_STATE_"), instant(b.GetOf()), number(int64(b.GetFiles())), number(b.GetBytes()))
			}
			if all.GetLastError() != "" {
				row(w, "the last one failed: "+plain(all.GetLastError()))
			}
		})
	}
	return cmd
}

func newBackupsDelete(sys *system) *cobra.Command {
	var c backupsCommand
	cmd := &cobra.Command{Use: "delete NAME", Short: "Delete a backup from the server's folder", Args: cobra.ExactArgs(1)}
	c.bind(sys, cmd)
	c.change.bind(sys, cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := c.find(); err != nil {
			return err
		}
		if err := c.change.prepare(); err != nil {
			return err
		}
		return c.change.make(cmd.Context(), args[0], true, func(ctx context.Context, dryRun bool) (*warifuv1.Consequence, error) {
			_, err := call(ctx, &c.client, c.api.DeleteBackup, &warifuv1.DeleteBackupRequest{Name: args[0], Change: c.change.change(0, dryRun)})
			return nil, err
		})
	}
	return cmd
}

// verifiedFacts is what is known of a backup that was read whole.
type verifiedFacts struct {
	backupFacts
	Records int64 `json:"records"`
}

func newBackupsVerify(sys *system) *cobra.Command {
	var out output
	cmd := &cobra.Command{
		Use: "verify DIR", Short: "Look whether a backup, or a copy of one, can be restored; asks no server", Args: cobra.ExactArgs(1),
		Long: `Compares every file of a backup with the manifest, which is written last: a copy that
is not complete, or has changed, is found. Then it reads every record: a store that was
damaged before its backup was made is found as well. It changes nothing. Exit code 9: it
cannot be restored.`,
	}
	out.bind(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := out.validate(); err != nil {
			return err
		}
		disk := sys.disk
		if disk == nil {
			disk = vfs.Default
		}
		m, records, err := pebble.VerifyBackup(cmd.Context(), disk, args[0])
		if err != nil {
			return exit(exitPrecondition, err)
		}
		looked := verifiedFacts{factsOf(args[0], m), records}
		return out.write(sys.stdout, looked, func(w io.Writer) {
			looked.print(w)
			row(w, "records", number(records))
		})
	}
	return cmd
}
