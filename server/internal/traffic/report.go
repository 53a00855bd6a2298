package traffic

import (
	"context"
	"strconv"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/internal/metrics"
	"github.com/warifu/warifu/storage/activity"
	"github.com/warifu/warifu/storage/claim"
)

// Report holds the stored claim counts for a time range that ends now, by interval (Steps) and by
// consumer or tenant name (Names).
type Report struct {
	Start, End time.Time
	Step       time.Duration
	Steps      []Counts // oldest first; the last one contains End
	Names      Rollup
}

// Series returns the counts of each decision that occurred.
func (r *Report) Series() (all []*warifuv1.DecisionCounts) {
	total := r.Names.Total()
	for d := range claim.Decision(metrics.Decisions) {
		if total[d] == 0 {
			continue
		}
		series := &warifuv1.DecisionCounts{Decision: metrics.DecisionLabel(d), Counts: make([]int64, len(r.Steps))}
		for i := range r.Steps {
			series.Counts[i] = r.Steps[i][d]
		}
		all = append(all, series)
	}
	return all
}

// Report returns a tenant's traffic by consumer, for the consumer names that the callback accepts.
// It covers at least the given duration, which must be between RangeMin and RangeMax.
func (r *Recorder) Report(ctx context.Context, id claim.TenantID, span time.Duration, include func(name string) bool) (*Report, error) {
	t, now := tierFor(span), r.cfg.Clock()
	report := &Report{Start: now.Add(-span).Truncate(t.step), End: now, Step: t.step, Names: Rollup{}}
	report.Steps = make([]Counts, now.Sub(report.Start)/t.step+1)
	steps := make(map[string]*Counts, len(report.Steps))
	for i := range report.Steps {
		steps[t.key(report.Start.Add(time.Duration(i)*t.step))] = &report.Steps[i]
	}
	rows, err := r.cfg.Store.Range(ctx, activity.Range{Tenant: id, From: t.key(report.Start), To: t.key(now.Add(t.step)), Limit: len(steps)})
	if err != nil {
		return nil, err
	}
	further, err := r.readSubtotals(ctx, id, rows)
	if err != nil {
		return nil, err
	}
	var entries []entry
	for n, row := range rows {
		entries = r.decode(ctx, entries, id, row.Key, row.Value, subtotalsOf(further, n))
		step := steps[row.Key]
		for i := range entries {
			if e := &entries[i]; step != nil && include(e.name) {
				step.Add(&e.counts)
				report.Names.Add(e.name, &e.counts)
			}
		}
	}
	return report, nil
}

// InstallationReport returns the traffic of all tenants by tenant name. Deleted tenants are counted
// under the catch-all name Overflow.
func (r *Recorder) InstallationReport(ctx context.Context, span time.Duration) (*Report, error) {
	report, err := r.Report(ctx, activity.Installation, span, func(name string) bool { return name != reconciledName })
	if err != nil {
		return nil, err
	}
	byName, table := Rollup{}, r.cfg.Directory.Table()
	for key, counts := range report.Names {
		name := Overflow
		if id, err := strconv.ParseInt(key, 10, 64); err == nil {
			if t, ok := table.TenantByID(claim.TenantID(id)); ok && r.writable(t.ID) {
				name = t.Name
			}
		}
		byName.Add(name, counts)
	}
	report.Names = byName
	return report, nil
}

// FailOpen is the recent fail-open activity of all servers.
type FailOpen struct {
	Unprotected int64     // claims for which a server returned UNPROTECTED
	Reconciled  int64     // unprotected runs that clients reported after an outage
	Last        time.Time // start of the latest interval with an unprotected claim or a reported run
}

// FailOpen returns the stored fail-open activity for the given duration up to now.
func (r *Recorder) FailOpen(ctx context.Context, span time.Duration) (FailOpen, error) {
	report, err := r.Report(ctx, activity.Installation, span, func(string) bool { return true })
	if err != nil {
		return FailOpen{}, err
	}
	var f FailOpen
	if counts := report.Names[reconciledName]; counts != nil {
		f.Reconciled = counts[claim.Unprotected]
	}
	f.Unprotected = report.Names.Total()[claim.Unprotected] - f.Reconciled
	for i := range report.Steps {
		if report.Steps[i][claim.Unprotected] > 0 {
			f.Last = report.Start.Add(time.Duration(i) * report.Step)
		}
	}
	return f, nil
}
