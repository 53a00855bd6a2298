package storecmd

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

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
		Use: "conformance --store STORE", Short: "Run the storage conformance tests against a store", Args: cobra.NoArgs,
		Long: `Runs the tests that every store must pass. Each case gets an empty store and a simulated
clock. STORE is one of:

  mem            the in-memory model that other stores are compared with
  pebble:DIR     the embedded store, in temporary directories under DIR; choose a
                 directory on the disk that you want to test
  cockroach://…, postgres://…
                 an unused database, whose tables the tests fill and empty. The
                 command rejects a database that has claims, and one without the
                 tables unless you pass --migrate

On a database, the command also runs the registry and activity tests. It then tests a
sweep, a count, a lock timeout, a transaction restart and the statements of 'store copy'
on the database's own clock. It fails if one of the store's SQL statements did not run, or
if its plan scans a whole claim table or index. If the database has tenants, keys or other
registry data, the command keeps that data, checks only claims and plans, and reports this.

It prints one line for each case. The exit code is 1 if a case fails.`,
		Example: `  warifu conformance --store pebble:/mnt/data/scratch
  warifu conformance --store 'postgres://warifu@db.example.com/scratch?sslmode=verify-full' --migrate`,
	}
	cmd.Flags().StringVar(&store, "store", "", "store to test: mem, "+config.TargetForms)
	cmd.Flags().StringVar(&storeFile, "store-file", "", "`file` with the store's URL, instead of --store")
	cmd.Flags().StringVar(&isolation, "store-isolation", "",
		"isolation level: read committed or serializable (default: the level that suits the database)")
	cmd.Flags().BoolVar(&mayMigrate, "migrate", false, "create the tables if the database does not have them")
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
		return nil, exit.Usagef("--store is required: pass mem, %s", config.TargetForms)
	}
	return nil, exit.Usagef("--store must be mem, %s", config.TargetForms)
}

// conformanceName returns the value of --store or --store-file. It ignores the server's
// configuration, because the tests empty the store and so it must be named explicitly.
func conformanceName(store, file string) (string, error) {
	if file == "" {
		return store, nil
	}
	if store != "" {
		return "", exit.Usagef("pass either --store or --store-file, not both")
	}
	name, err := system.ReadSecretFile(file)
	if err != nil {
		return "", exit.With(exit.Usage, fmt.Errorf("--store-file: %w", err))
	}
	return name, nil
}

// openScratch opens a temporary store under dir, and removes it when the test ends.
func openScratch(t storagetest.T, dir string, clock *storagetest.Clock, grace time.Duration) storage.Store {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatalf("create %s: %v", dir, err)
	}
	scratch, err := os.MkdirTemp(dir, "conformance-")
	if err != nil {
		t.Fatalf("create a temporary directory: %v", err)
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
