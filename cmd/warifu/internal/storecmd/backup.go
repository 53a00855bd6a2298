package storecmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/pebble"
	"github.com/warifu/warifu/storage/registry"
)

// restoreActor is who the audit log says marked a restore that was made without a server.
const restoreActor = "restore"

// backupFacts is what the commands print of a backup.
type backupFacts struct {
	Dir   string    `json:"dir"`
	Of    time.Time `json:"of"`
	Files int       `json:"files"`
	Bytes int64     `json:"bytes"`
}

func factsOf(dir string, m *pebble.Manifest) backupFacts {
	return backupFacts{Dir: system.Absolute(dir), Of: m.Of.Std().UTC(), Files: len(m.Files), Bytes: m.Bytes()}
}

func (b *backupFacts) print(w io.Writer) {
	output.Row(w, "backup", b.Dir)
	output.Row(w, "of", b.Of.Format(time.RFC3339Nano))
	output.Row(w, "files", strconv.Itoa(b.Files))
	output.Row(w, "bytes", strconv.FormatInt(b.Bytes, 10))
}

// dataCommand is a command on the folder of an embedded store that no server uses.
type dataCommand struct {
	sys  *system.System
	data string
	out  output.Flag
}

func (c *dataCommand) bind(sys *system.System, cmd *cobra.Command) {
	c.sys = sys
	cmd.Flags().StringVar(&c.data, "data", "", "the folder of the embedded store (required)")
	c.out.Bind(cmd)
}

func (c *dataCommand) validate() error {
	if c.data == "" {
		return exit.Usagef("--data is missing: the folder of the embedded store")
	}
	return c.out.Validate()
}

// BackupCommand returns `warifu backup`.
func BackupCommand(sys *system.System) *cobra.Command {
	var c dataCommand
	cmd := &cobra.Command{
		Use: "backup DIR --data DATA", Short: "Back up an embedded store whose server is stopped", GroupID: cmdline.GroupAdmin, Args: cobra.ExactArgs(1),
		Long: `Writes a backup of an embedded store into a new folder, with a checksum of each
file. It has everything that was acknowledged. Tables are hard links where DIR is on the
store's disk: copy the folder to another machine. Databases are backed up with their own
tools.

What is acknowledged after a backup is not in it. 'warifu restore from' says so to the
store that it makes, and events that may have been lost are not granted as new.`,
	}
	c.bind(sys, cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := c.validate(); err != nil {
			return err
		}
		return c.backUp(cmd.Context(), args[0])
	}
	return cmd
}

func (c *dataCommand) backUp(ctx context.Context, dir string) (err error) {
	if _, err := os.Stat(c.data); err != nil { // Open would make a store
		return exit.With(exit.NotFound, fmt.Errorf("--data: %w", err))
	}
	if _, err := os.Stat(dir); err == nil {
		return exit.With(exit.Conflict, fmt.Errorf("%s is there already: a backup is written into a new folder", dir))
	}
	store, err := pebble.Open(pebble.Config{Dir: c.data, FS: c.sys.Disk, Clock: c.sys.Now})
	if err != nil {
		return exit.With(exit.Precondition, err)
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	m, err := store.Backup(ctx, dir, 0)
	if err != nil {
		return err
	}
	made := factsOf(dir, m)
	return c.out.Write(c.sys.Stdout, made, made.print)
}

// RestoreFromCommand returns `warifu restore from`.
func RestoreFromCommand(sys *system.System) *cobra.Command {
	var c dataCommand
	var reason string
	cmd := &cobra.Command{
		Use: "from BACKUP --data DATA", Short: "Make an embedded store of a backup, and mark what was lost; no server runs meanwhile", Args: cobra.ExactArgs(1),
		Long: `Makes an embedded store of a backup, in a folder that is new or empty. Every file is
checked while it is copied; fences go on above all that the lost store may have given
out; and the restore is marked: events that the store does not have are granted only
where their event_time says that they were made later, until 'warifu restore accept'.
Until all of that is done no server opens the folder.`,
	}
	c.bind(sys, cmd)
	cmd.Flags().StringVar(&reason, "reason", "", "why, for the audit log (required)")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := c.validate(); err != nil {
			return err
		}
		if n := len(reason); n == 0 || n > client.ReasonBytesMax {
			return exit.Usagef("--reason: it has 1-%d bytes", client.ReasonBytesMax)
		}
		return c.restore(cmd.Context(), args[0], reason)
	}
	return cmd
}

func (c *dataCommand) restore(ctx context.Context, from, reason string) error {
	var behind bool
	m, err := pebble.Restore(ctx, pebble.RestoreConfig{
		From: from, Dir: c.data, Clock: c.sys.Now, FS: c.sys.Disk,
		Finish: func(ctx context.Context, s *pebble.Store, m *pebble.Manifest) error {
			behind = tenant.ClockBehind(claim.FromTime(c.sys.Now()), m.Of)
			return markRestored(ctx, s.Registry(), m, reason, behind)
		},
	})
	if errors.Is(err, pebble.ErrBackup) {
		return exit.With(exit.Precondition, err)
	}
	if err != nil {
		return err
	}
	if behind {
		output.Row(c.sys.Stderr, "this machine's clock is behind the backup: nothing new is granted until you correct it and run `warifu restore mark` or `warifu restore accept`")
	}
	made := factsOf(from, m)
	return c.out.Write(c.sys.Stdout, made, func(w io.Writer) {
		made.print(w)
		output.Row(w, "restored into", system.Absolute(c.data))
		output.Row(w, "")
		output.Row(w, "It is marked: events that are not stored, or unfinished in the backup, are granted only with an event_time of after this restore.")
		output.Row(w, "Start the server; then compare effects with their senders, and `warifu restore accept`.")
	})
}

// markRestored says in the store itself that what was made until now may be lost, as
// `warifu restore mark` does by a server.
func markRestored(ctx context.Context, rows registry.Registry, m *pebble.Manifest, reason string, clockBehind bool) error {
	marks, err := tenant.ReadMarks(ctx, rows)
	if err != nil {
		return err
	}
	leases, err := rows.Leases(ctx) // for the store's time
	if err != nil {
		return fmt.Errorf("ask for the store's time: %w", err)
	}
	next := &tenant.RestoreMark{At: marks.Until(leases.Now), RestoredTo: m.Of, Marked: leases.Now, Actor: restoreActor, Reason: reason}
	next.ClockBehind = clockBehind
	jobs, err := marks.Replace(next)
	if err != nil {
		return err
	}
	after, err := json.Marshal(struct {
		At         time.Time `json:"at"`
		RestoredTo time.Time `json:"restored_to"`
	}{next.At.Std().UTC(), m.Of.Std().UTC()})
	if err != nil {
		return fmt.Errorf("write the audit entry: %w", err)
	}
	change := registry.Change{Jobs: jobs, Audit: []registry.AuditEntry{{
		Actor: restoreActor, Action: "restore.mark", Target: "restore", Reason: reason, After: after,
	}}}
	return applyChange(ctx, rows, change)
}

// verifiedFacts is what is known of a backup that was read whole.
type verifiedFacts struct {
	backupFacts
	Records int64 `json:"records"`
}

// BackupsVerifyCommand returns `warifu backups verify`.
func BackupsVerifyCommand(sys *system.System) *cobra.Command {
	var out output.Flag
	cmd := &cobra.Command{
		Use: "verify DIR", Short: "Look whether a backup, or a copy of one, can be restored; asks no server", Args: cobra.ExactArgs(1),
		Long: `Compares every file of a backup with the manifest, which is written last: a copy that
is not complete, or has changed, is found. Then it reads every record: a store that was
damaged before its backup was made is found as well. It changes nothing. Exit code 9: it
cannot be restored.`,
	}
	out.Bind(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := out.Validate(); err != nil {
			return err
		}
		disk := sys.Disk
		if disk == nil {
			disk = vfs.Default
		}
		m, records, err := pebble.VerifyBackup(cmd.Context(), disk, args[0])
		if err != nil {
			return exit.With(exit.Precondition, err)
		}
		looked := verifiedFacts{factsOf(args[0], m), records}
		return out.Write(sys.Stdout, looked, func(w io.Writer) {
			looked.print(w)
			output.Row(w, "records", output.Number(records))
		})
	}
	return cmd
}
