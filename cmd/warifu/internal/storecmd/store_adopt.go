package storecmd

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/cmd/warifu/internal/task"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/pebble"
	"github.com/warifu/warifu/storage/registry"
)

func newStoreAdopt(sys *system.System) *cobra.Command {
	var c dataCommand
	var current, outdated bool
	var reason string
	cmd := &cobra.Command{
		Use: "adopt --data DATA (--current | --outdated)", Short: "Say whether a copied data directory is current, so that a server can use it", Args: cobra.NoArgs,
		Long: `No server starts on a file copy of a data directory, such as one from tar, cp or rsync.
An older copy would grant processed events again, with the same fencing tokens.

Pass --current if the original's server stopped before the copy began, and has not run
since. Never start the original again.

Otherwise, or if you are not sure, pass --outdated. Like 'warifu restore from', it
advances the fencing tokens and marks a restore (see 'warifu restore --help'). Also use
it after you roll back to a disk snapshot, which a server cannot notice.

If the command is interrupted, run it again.`,
		Example: `  warifu store adopt --data /var/lib/warifu --current --reason "moved to a new machine"
  warifu store adopt --data /var/lib/warifu --outdated --reason "put back Monday's archive"`,
	}
	c.bind(sys, cmd)
	cmd.Flags().BoolVar(&current, "current", false, "the copy has every write of the original")
	cmd.Flags().BoolVar(&outdated, "outdated", false, "the copy may lack writes, so treat it as a restore")
	cmd.Flags().StringVar(&reason, "reason", "", reasonHelp+" (required)")
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := c.validate(); err != nil {
			return err
		}
		if current == outdated {
			return exit.Usagef("pass either --current or --outdated; if you are not sure, pass --outdated")
		}
		if err := checkReason(reason); err != nil {
			return err
		}
		return c.adopt(cmd.Context(), outdated, reason)
	}
	return cmd
}

// adoption describes an adopted copy, in command output and in the audit log.
type adoption struct {
	Dir       string    `json:"dir"`
	LastWrite time.Time `json:"last_write"`
	Outdated  bool      `json:"outdated"`
}

func (a *adoption) print(w io.Writer) {
	output.Row(w, "adopted", a.Dir)
	output.Row(w, "last write", a.LastWrite.Format(time.RFC3339Nano))
	output.Row(w, "")
	if a.Outdated {
		printRestoreMarked(w)
	} else {
		output.Row(w, "A server can now use this directory. Never start one on the original again.")
	}
}

func (c *dataCommand) adopt(ctx context.Context, outdated bool, reason string) error {
	if err := c.checkStoreExists(); err != nil {
		return err
	}
	var behind bool
	result := adoption{Dir: system.Absolute(c.data), Outdated: outdated}
	work := task.Start(c.sys, "adopting the copy", "run the command again")
	defer work.Stop()
	err := pebble.Adopt(work.Watch(ctx), pebble.AdoptConfig{
		Dir: c.data, FS: c.sys.Disk, Clock: c.sys.Now, Outdated: outdated,
		Finish: func(ctx context.Context, s *pebble.Store, lastWrite claim.Time) error {
			result.LastWrite = lastWrite.Std().UTC()
			if outdated {
				behind = tenant.ClockBehind(claim.FromTime(c.sys.Now()), lastWrite)
				if err := markRestored(ctx, s.Registry(), lastWrite, reason, behind); err != nil {
					return err
				}
			}
			return auditAdoption(ctx, s.Registry(), &result, reason)
		},
	})
	work.Stop()
	if errors.Is(err, pebble.ErrNotCopied) {
		err = fmt.Errorf("%w; a server can use it as it is", err)
	}
	if err != nil {
		return exit.With(exit.Precondition, err)
	}
	if behind {
		c.warnClockBehind()
	}
	return c.out.Write(c.sys.Stdout, result, result.print)
}

func auditAdoption(ctx context.Context, reg registry.Registry, a *adoption, reason string) error {
	after, err := json.Marshal(a)
	if err != nil {
		return fmt.Errorf("write the audit entry: %w", err)
	}
	return applyChange(ctx, reg, registry.Change{Audit: []registry.AuditEntry{{
		Actor: restoreActor, Action: "store.adopt", Target: "store", Reason: reason, After: after,
	}}})
}
