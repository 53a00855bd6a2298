package daemon

import (
	"errors"
	"fmt"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/internal/backoff"
	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/server/settle"
	"github.com/warifu/warifu/storage/claim"
)

// openReconciler creates the job that reconciles the fail-open journal with the store.
func (d *daemon) openReconciler(comps *components, store *stores.Store) (err error) {
	if comps.journal == nil {
		return nil
	}
	comps.reconciler, err = settle.New(settle.Config{
		Journal: comps.journal, Store: store, Registry: store.Registry, Lenient: stores.Lenient(comps.directory.Table),
		Clock: d.sys.Now, Pause: backoff.Sleep, Logger: d.log, Grace: d.config.JournalGrace,
	})
	return err
}

// registerReconciler registers the reconciliation metrics. Package server registers the metrics for
// the journal's backlog.
func (t *telemetry) registerReconciler(s *settle.Settler) error {
	if s == nil {
		return nil
	}
	errs := []error{
		t.counter("warifu_journal_settled_files_total", "Journal files that were reconciled and deleted.", func() int64 { return s.Stats().Files }),
		t.counter("warifu_journal_findings_total", "Findings raised about unprotected runs.", func() int64 { return s.Stats().Findings }),
		t.counter("warifu_journal_settle_failures_total", "Journal reconciliations that failed because the store or the registry was unavailable.", func() int64 { return s.Stats().Failures }),
	}
	for _, outcome := range []claim.Settlement{claim.RunUnchanged, claim.RunConflict, claim.MayRunTwice, claim.RunUnknown} {
		errs = append(errs, t.registry.Register(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "warifu_journal_settled_runs_total", Help: "Unprotected runs that were reconciled, by outcome.",
			ConstLabels: prometheus.Labels{"settlement": strings.ToLower(outcome.String())},
		}, func() float64 { return float64(s.Stats().Settled[outcome]) })))
	}
	return errors.Join(errs...)
}

func (d *daemon) openJournal(comps *components) (err error) {
	dir := d.config.JournalDir()
	if dir == "" {
		d.log.Info("no journal is configured, so FAIL_OPEN consumers fail closed on this server")
		return nil
	}
	comps.journal, err = journal.New(journal.Config{Dir: dir, BytesMax: d.config.JournalSize, Clock: d.sys.Now, Logger: d.log})
	if err != nil {
		return fmt.Errorf("open the journal of unprotected runs in %s: %w", dir, err)
	}
	return nil
}
