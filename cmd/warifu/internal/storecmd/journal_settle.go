package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"

	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/server/settle"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

// openSettle prepares what settles the server's own journal, where it has one.
func (d *daemon) openSettle(p *platform, store *opened) (err error) {
	if p.journal == nil {
		return nil
	}
	p.settler, err = settle.New(settle.Config{
		Journal: p.journal, Store: store, Registry: store.registry, Lenient: lenient(p.directory.Table),
		Clock: d.sys.now, Pause: pause, Logger: d.log, Grace: d.config.JournalGrace,
	})
	return err
}

// lenient tells what digests without a common scheme mean for a consumer.
func lenient(table func() *tenant.Table) func(claim.TenantID, string) bool {
	return func(id claim.TenantID, consumer string) bool {
		t, ok := table().TenantByID(id)
		if !ok {
			return false
		}
		c, _, err := t.Consumer(consumer)
		return err == nil && c.AcceptNoCommonScheme
	}
}

// startSettle settles once the tenants are known, and with them their policies.
func (p *platform) startSettle(loop *workers) {
	if p.settler == nil {
		return
	}
	loop.start("journal", func(ctx context.Context) error {
		for p.syncer.Ready() != nil {
			if err := pause(ctx, directoryPause); err != nil {
				return err
			}
		}
		return p.settler.Run(ctx)
	})
}

// watchSettle registers what became of journaled runs; the server has the metrics
// of what waits.
func (t *telemetry) watchSettle(s *settle.Settler) error {
	if s == nil {
		return nil
	}
	faults := []error{
		t.counter("warifu_journal_settled_files_total", "Files of the journal that were settled and removed.", func() int64 { return s.Stats().Files }),
		t.counter("warifu_journal_findings_total", "Findings about journaled runs.", func() int64 { return s.Stats().Findings }),
		t.counter("warifu_journal_settle_failures_total", "Looks at the journal that failed: the store or the registry did not answer.", func() int64 { return s.Stats().Failures }),
	}
	for _, k := range []claim.Settlement{claim.RunUnchanged, claim.RunConflict, claim.MayRunTwice, claim.RunUnknown} {
		faults = append(faults, t.registry.Register(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "warifu_journal_settled_runs_total", Help: "Journaled runs that were settled, by what became of them.",
			ConstLabels: prometheus.Labels{"settlement": strings.ToLower(k.String())},
		}, func() float64 { return float64(s.Stats().Settled[k]) })))
	}
	return errors.Join(faults...)
}

func newJournalSettle(sys *system) *cobra.Command {
	w := &journalWork{sys: sys}
	cmd := &cobra.Command{
		Use: "settle", Short: "Settle what a server that is gone has left, in the store itself", Args: cobra.NoArgs,
		Long: `Settles the journal of a server that does not run any more, as it would have done
itself ten minutes after the store was back: nothing is written to claims, because
nobody knows whether the events were handled; findings and the audit log of each
tenant say how many there were and which. Files that are settled are removed. It
may be run again at any time: nothing is counted twice.

The embedded store belongs to one process: stop its server first.`,
	}
	w.bind(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		c, err := w.load(cmd)
		if err != nil {
			return err
		}
		return w.settle(cmd.Context(), c)
	}
	return cmd
}

// settled is what `warifu journal settle` prints.
type settled struct {
	Files    int64            `json:"files"`
	Findings int64            `json:"findings"`
	Runs     map[string]int64 `json:"runs"` // by settlement
}

func (w *journalWork) settle(ctx context.Context, c *config) (err error) {
	configured, err := tenantTable(c.Tenants)
	if err != nil {
		return err
	}
	if !c.target.sql() && !holdsStore(c.target.dir) { // opening it would make one
		return exit(exitPrecondition, fmt.Errorf("there is no store in %s; --data or --store names its place", c.target.dir))
	}
	if !c.target.sql() && strings.HasPrefix(examineLock(c.target.dir).Detail, "held") {
		return exit(exitPrecondition, fmt.Errorf("a server is running on %s, and settles its journal itself", c.target.dir))
	}
	d, err := newDaemon(w.sys, c)
	if err != nil {
		return err
	}
	store, err := d.openStore(ctx)
	if err != nil {
		return err
	}
	engine := newWorkers(make(chan error, endingsMax))
	engine.start("store", store.run)
	defer func() { err = errors.Join(err, engine.end(), store.Close()) }()
	j, err := w.open(c)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, j.Close()) }()
	done, err := w.once(ctx, j, store, configured)
	return errors.Join(err, w.out.write(w.sys.stdout, done, done.table)) // what was done is done, also where the rest failed
}

// endOfTime is after every entry, those included of a server whose clock was ahead.
var endOfTime = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)

// once settles everything, with the policies that the store has.
func (w *journalWork) once(ctx context.Context, j *journal.Journal, store *opened, configured *tenant.Table) (settled, error) {
	known, err := store.registry.Load(ctx, 0)
	if err != nil {
		return settled{}, fmt.Errorf("load the policies: %w", err)
	}
	rows, err := tenant.NewRows(configured)
	if err != nil {
		return settled{}, err
	}
	rows.Merge(&known) // a row that cannot be followed is one without leniency
	table := rows.Table()
	s, err := settle.New(settle.Config{
		Journal: j, Store: store, Registry: store.registry, Lenient: lenient(func() *tenant.Table { return table }),
		Clock: func() time.Time { return endOfTime }, Pause: pause, // its clients have had their time, whatever its clock said
	})
	if err != nil {
		return settled{}, err
	}
	_, err = s.Once(ctx)
	n := s.Stats()
	done := settled{Files: n.Files, Findings: n.Findings, Runs: map[string]int64{}}
	for k, runs := range n.Settled {
		if runs > 0 {
			done.Runs[claim.Settlement(k).String()] = runs
		}
	}
	return done, err
}

func (s settled) table(out io.Writer) {
	row(out, "files", strconv.FormatInt(s.Files, 10))
	for k := range claim.Settlement(claim.Settlements) {
		if n := s.Runs[k.String()]; n > 0 {
			row(out, k.String(), strconv.FormatInt(n, 10))
		}
	}
	row(out, "findings", strconv.FormatInt(s.Findings, 10))
}
