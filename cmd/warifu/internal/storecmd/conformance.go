package storecmd

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/pebble"
	"github.com/warifu/warifu/storage/sqlstore"
	"github.com/warifu/warifu/storage/storagetest"
)

// ConformanceCommand returns `warifu conformance`.
func ConformanceCommand(sys *system.System) *cobra.Command {
	var store, storeFile, isolation string
	var mayMigrate bool
	cmd := &cobra.Command{
		Use: "conformance --store STORE", Short: "Run the storage suite on a store", GroupID: cmdline.GroupTools, Args: cobra.NoArgs,
		Long: `Runs the suite that every store has to pass, each case on a store of its own,
with a clock of its own. Stores are:

  mem            the model that the others are compared with
  pebble:DIR     the embedded store, in new folders below DIR (on the disk that
                 is to be trusted), which are removed afterwards
  cockroach://…, postgres://…
                 an unused database: the suite fills and empties its tables. A
                 database with claims is rejected, as is one without the tables
                 unless --migrate is given

On a database it also runs the registry suite and, on the database's own clock,
a sweep, a lock timeout and a transaction restart. It fails, and names them, if
any of the store's statements did not run. If the database has tenants, keys or
other registry data, it keeps them, runs only the claim suite and says so.

It prints a line for each case, and at the end what it was run against, and ends
with code 1 when one failed.`,
	}
	cmd.Flags().StringVar(&store, "store", "", "mem, pebble:DIR, cockroach://… or postgres://…")
	cmd.Flags().StringVar(&storeFile, "store-file", "", "file with the store's URL, in place of --store")
	cmd.Flags().StringVar(&isolation, "store-isolation", "", "of a database: read committed or serializable; empty: what suits it")
	cmd.Flags().BoolVar(&mayMigrate, "migrate", false, "make the tables in a database that lacks them")
	cmd.RunE = func(*cobra.Command, []string) error {
		name, err := conformanceName(store, storeFile)
		if err != nil {
			return err
		}
		if sqlstore.Supported(name) {
			database, err := config.ParseTarget(name)
			if err != nil {
				return exit.Usagef("--store: %w", err)
			}
			return conformanceOnDatabase(cmd.Context(), sys, database, isolation, mayMigrate)
		}
		open, err := conformanceStore(name)
		if err != nil {
			return err
		}
		err = storagetest.RunCases(cmd.Context(), sys.Stdout, open)
		if errors.Is(err, storagetest.ErrFailed) {
			return exit.With(exit.Failed, err)
		}
		return err
	}
	return cmd
}

func conformanceStore(name string) (storagetest.Opener, error) {
	dir, onDisk := strings.CutPrefix(name, "pebble:")
	switch {
	case name == "mem":
		return func(_ storagetest.T, clock *storagetest.Clock, grace time.Duration) storage.Store {
			return storagetest.NewModel(clock.Now, grace)
		}, nil
	case onDisk && dir != "":
		return func(t storagetest.T, clock *storagetest.Clock, grace time.Duration) storage.Store {
			return openScratch(t, dir, clock, grace)
		}, nil
	case name == "":
		return nil, exit.Usagef("--store is missing: mem, %s", config.TargetForms)
	}
	return nil, exit.Usagef("--store: it is mem, %s", config.TargetForms)
}

// conformanceName is the store's name. It never comes from the configuration:
// what is emptied here has to be named here.
func conformanceName(store, file string) (string, error) {
	if file == "" {
		return store, nil
	}
	if store != "" {
		return "", exit.Usagef("--store and --store-file are both given; give one of them")
	}
	name, err := system.ReadSecretFile(file)
	if err != nil {
		return "", exit.With(exit.Usage, fmt.Errorf("--store-file: %w", err))
	}
	return name, nil
}

// openScratch opens a new store below dir and removes it with the test.
func openScratch(t storagetest.T, dir string, clock *storagetest.Clock, grace time.Duration) storage.Store {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatalf("make %s: %v", dir, err)
	}
	scratch, err := os.MkdirTemp(dir, "conformance-")
	if err != nil {
		t.Fatalf("make a folder: %v", err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(scratch); err != nil {
			t.Errorf("remove %s: %v", scratch, err)
		}
	})
	s, err := pebble.Open(pebble.Config{Dir: scratch, Clock: clock.Now, SweepGrace: grace, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatalf("open: %v", err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	return s
}
