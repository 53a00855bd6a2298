package storecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/cmd/warifu/internal/workers"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/server/settle"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

func newJournalSettle(sys *system.System) *cobra.Command {
	jc := &journalCommand{sys: sys}
	cmd := &cobra.Command{
		Use: "settle", Short: "Reconcile a retired server's journal with the store", Args: cobra.NoArgs,
		Long: `Reconciles the journal of a server that no longer runs, as that server would have done
once the store was available and journal_grace had passed. It changes no claims,
because it cannot tell whether the events were processed. Instead, it reports the
affected events in each tenant's findings and audit log, and deletes the journal files
that it has reconciled. Running it again is safe and counts nothing twice.

Only one process can open an embedded store, so stop its server first.`,
		Example: `  warifu journal settle --journal /mnt/old-server/journal --store-file /run/secrets/store-url
  warifu journal settle --data /var/lib/warifu`,
	}
	jc.bind(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		c, err := jc.load(cmd)
		if err != nil {
			return err
		}
		return jc.settle(cmd.Context(), c)
	}
	return cmd
}

type settleReport struct {
	Files    int64            `json:"files"`
	Findings int64            `json:"findings"`
	Runs     map[string]int64 `json:"runs"` // keyed by reconciliation outcome
}

func (jc *journalCommand) settle(ctx context.Context, c *config.Config) (err error) {
	configured, err := config.TenantTable(c.Tenants)
	if err != nil {
		return err
	}
	if !c.Target().IsSQL() && !stores.Exists(c.Target().Dir) { // Open would create an empty store
		return exit.With(exit.Precondition, fmt.Errorf("there is no store in %s; pass its location with --data or --store", c.Target().Dir))
	}
	if !c.Target().IsSQL() && stores.Locked(c.Target().Dir) {
		return exit.With(exit.Precondition, fmt.Errorf("a server is running on %s and reconciles its own journal", c.Target().Dir))
	}
	level, err := c.Level()
	if err != nil {
		return exit.With(exit.Usage, err)
	}
	store, err := stores.OpenForCommand(ctx, jc.sys, c, stores.Redacted(jc.sys.Logger(c.LogFormat, level)))
	if err != nil {
		return err
	}
	engine := workers.New(make(chan error, workers.ExitedBuffer))
	engine.Start("store", store.Run)
	defer func() { err = errors.Join(err, engine.Stop(), store.Close()) }()
	storeID := ""
	if store.Database != nil {
		if storeID, err = store.Database.ID(ctx); err != nil {
			return c.Target().WrapError("open", err)
		}
	}
	done, opened := settleReport{Runs: map[string]int64{}}, false
	err = jc.each(c, func(cfg journal.Config) (*journal.Journal, error) { return journal.OpenFor(cfg, storeID) }, func(j *journal.Journal) error {
		opened = true
		return done.reconcile(ctx, j, store, configured)
	})
	if !opened {
		return err
	}
	return errors.Join(err, jc.out.Write(jc.sys.Stdout, done, done.table)) // report partial progress after an error too
}

// endOfTime is later than every journal entry, even if the server's clock was ahead.
var endOfTime = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

// reconcile reconciles a whole journal under the current consumer policies, and adds it to the report.
func (s *settleReport) reconcile(ctx context.Context, j *journal.Journal, store *stores.Store, configured *tenant.Table) error {
	known, err := store.Registry.Load(ctx, 0)
	if err != nil {
		return fmt.Errorf("load the policies: %w", err)
	}
	rows, err := tenant.NewRows(configured)
	if err != nil {
		return err
	}
	rows.Merge(&known) // errors are ignored: a consumer with an invalid row just gets strict digest matching
	table := rows.Table()
	settler, err := settle.New(settle.Config{
		Journal: j, Store: store, Registry: store.Registry, Lenient: stores.Lenient(func() *tenant.Table { return table }),
		Configured: stores.Configured(configured),
		Clock:      func() time.Time { return endOfTime }, Pause: backoff.Sleep, // do not wait for clients to report their own runs
	})
	if err != nil {
		return err
	}
	_, err = settler.Once(ctx)
	stats := settler.Stats()
	s.Files, s.Findings = s.Files+stats.Files, s.Findings+stats.Findings
	for outcome, runs := range stats.Settled {
		if runs > 0 {
			s.Runs[claim.Settlement(outcome).String()] += runs
		}
	}
	return err
}

func (s *settleReport) table(out io.Writer) {
	output.Row(out, "files", strconv.FormatInt(s.Files, 10))
	for outcome := range claim.Settlement(claim.Settlements) {
		if n := s.Runs[outcome.String()]; n > 0 {
			output.Row(out, outcome.String(), strconv.FormatInt(n, 10))
		}
	}
	output.Row(out, "findings", strconv.FormatInt(s.Findings, 10))
}
