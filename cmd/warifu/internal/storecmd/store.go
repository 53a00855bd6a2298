package storecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/storecopy"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// StoreCommand returns `warifu store`.
func StoreCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "store", Short: "Move an installation to another store or directory", Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long: `These commands work directly on stores whose servers are stopped. A store is
` + config.TargetForms + `.`,
		Example: `  warifu store copy --from pebble:/var/lib/warifu --to 'postgres://warifu@db.example.com/warifu?sslmode=verify-full'
  warifu store status --store pebble:/var/lib/warifu`,
	}
	cmd.AddCommand(newStoreCopy(sys), newStoreStatus(sys), newStoreReopen(sys), newStoreAdopt(sys))
	return cmd
}

// storeFlag is a store given as --NAME, or as --NAME-file to keep a password out
// of the process list.
type storeFlag struct{ name, value, file string }

func (f *storeFlag) bind(cmd *cobra.Command, name, what string) {
	f.name = name
	cmd.Flags().StringVar(&f.value, name, "", what+": "+config.TargetForms)
	cmd.Flags().StringVar(&f.file, name+"-file", "", "`file` that contains the value of --"+name)
	cmd.MarkFlagsOneRequired(name, name+"-file")
	cmd.MarkFlagsMutuallyExclusive(name, name+"-file")
}

func (f *storeFlag) parse() (t config.Target, err error) {
	value := f.value
	if f.file != "" {
		if value, err = system.ReadSecretFile(f.file); err != nil {
			return t, exit.Usagef("--%s-file: %w", f.name, err)
		}
	}
	if t, err = config.ParseTarget(value); err != nil {
		return t, exit.Usagef("--%s: %w", f.name, err)
	}
	if !t.IsSQL() {
		t.Dir = system.Absolute(t.Dir) // `warifu store copy` saves this path in the other store
	}
	return t.From(f.file), nil
}

func withStore(ctx context.Context, sys *system.System, t config.Target, role stores.CopyRole, use func(*storecopy.Store) error) error {
	s, err := stores.OpenCopy(ctx, sys, t, role)
	if err != nil {
		return err
	}
	return errors.Join(use(&storecopy.Store{Store: s, Location: t}), s.Close())
}

type storeStatus struct {
	Store  string          `json:"store"`
	Locked bool            `json:"locked"`
	State  storecopy.State `json:"state,omitempty"`
	Peer   string          `json:"peer,omitempty"`
	Began  time.Time       `json:"began,omitzero"`
}

var stateTexts = map[storecopy.State]string{
	storecopy.Sending:   "source of an unfinished copy to",
	storecopy.Sent:      "source of a finished copy to",
	storecopy.Receiving: "target of an unfinished copy from",
	storecopy.Received:  "target of a finished copy from",
	storecopy.Reopened:  "reopened after a copy with",
}

func (s *storeStatus) table(w io.Writer) {
	output.Row(w, "store", s.Store)
	output.Row(w, "locked", output.YesNo(s.Locked))
	if s.State != storecopy.Unmarked {
		output.Row(w, "state", stateTexts[s.State]+" "+output.Plain(s.Peer))
		output.Row(w, "copy began", s.Began.Format(time.RFC3339))
	}
}

// bindStatus makes cmd open the --store, run the callback on it and print its status.
func bindStatus(sys *system.System, cmd *cobra.Command, change func(context.Context, *storecopy.Store) error) *cobra.Command {
	var store storeFlag
	var out output.Flag
	store.bind(cmd, "store", "the store")
	out.Bind(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		t, err := store.parse()
		if err = errors.Join(err, out.Validate()); err != nil {
			return err
		}
		ctx := cmd.Context()
		return withStore(ctx, sys, t, stores.CopyLock, func(s *storecopy.Store) error {
			if err := change(ctx, s); err != nil {
				return err
			}
			m, locked, err := s.Status(ctx)
			if err != nil {
				return err
			}
			status := storeStatus{Store: t.String(), Locked: locked, State: m.State, Peer: m.Peer, Began: m.Began}
			return out.Write(sys.Stdout, status, status.table)
		})
	}
	return cmd
}

func newStoreStatus(sys *system.System) *cobra.Command {
	return bindStatus(sys, &cobra.Command{
		Use: "status", Short: "Show whether a copy has locked a store", Args: cobra.NoArgs,
		Long: `Shows a store's part in its latest copy, and the other store of that copy. No server
starts on a locked store.`,
		Example: "  warifu store status --store pebble:/var/lib/warifu",
	}, func(context.Context, *storecopy.Store) error { return nil })
}

func newStoreReopen(sys *system.System) *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use: "reopen", Short: "Unlock the source of a copy, so that servers can use it again", Args: cobra.NoArgs,
		Long: `Unlocks the source of a copy. An unfinished copy is abandoned, and you must delete its
target.

After a finished copy, reopen the source only if no server has used the target, and
delete the target. The source does not know the events that the target has granted, and
would grant them again. To move back later, copy the target to a new store.

Without --yes, the command describes the consequence and changes nothing.`,
		Example: "  warifu store reopen --store pebble:/var/lib/warifu --yes",
	}
	cmd.Flags().BoolVarP(&yes, "yes", "y", false, "confirm the change")
	return bindStatus(sys, cmd, func(ctx context.Context, s *storecopy.Store) error {
		return s.Reopen(ctx, func(m storecopy.Mark) error {
			if yes {
				return nil
			}
			consequence := "this abandons the unfinished copy"
			if m.State == storecopy.Sent {
				consequence = "this store would repeat every event granted by " + output.Plain(m.Peer) + " since the copy"
			}
			return exit.With(exit.Declined, fmt.Errorf("%s; pass --yes to confirm; nothing was changed", consequence))
		})
	})
}
