package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/retention/apply"
	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/server/internal/joblist"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// A retention job applies a consumer's changed retention to its existing records, one step (a page
// of records) at a time. Only the server that holds a lease in the registry runs these jobs. It
// works on one job for up to retainTurn, saves the job's progress, and moves on to the next.

const (
	retainKind = "consumer.apply_retention"
	// retainDelay postpones a new job. Servers take up to 5 s to load the new policy, and the job
	// must also find the records that they create under the old one in that time.
	retainDelay        = 10 * time.Second
	retainPollInterval = 5 * time.Second
	retainTurn         = 30 * time.Second
	// retainLeaseTTL is short, so that another server takes over soon after a crash. While no
	// server runs a job, records keep expiring under their old retention.
	retainLeaseTTL = 30 * time.Second
	// retainSaveInterval is how often a job saves its progress and renews its lease.
	retainSaveInterval = 5 * time.Second
	// A job sleeps between steps to yield to traffic, and longer while the server is busy.
	retainPause, retainPauseBusy = 20 * time.Millisecond, 500 * time.Millisecond
)

// retainParams is the stored state of a retention job. The job fails if the consumer's Window or
// Retention changes again. If it went on to apply an outdated, shorter retention, records would
// expire early and their events could be granted as new.
type retainParams struct {
	Consumer  string        `json:"consumer"`
	Window    time.Duration `json:"window_ns"`
	Retention time.Duration `json:"retention_ns"`
	Changed   int64         `json:"changed,omitempty"`
	Paused    bool          `json:"paused,omitempty"`
	// ExtendOnly marks a job that a policy change started. Nobody has confirmed a shorter expiry.
	ExtendOnly bool `json:"extend_only,omitempty"`
}

func retainParamsOf(j *registry.Job) (p retainParams, err error) {
	if err = json.Unmarshal(j.Params, &p); err == nil && p.Consumer == "" {
		err = errors.New("the job has no consumer")
	}
	return p, err
}

func (p *retainParams) encodeInto(j *registry.Job) {
	j.Params, _ = json.Marshal(p) //nolint:errchkjson // these field types always marshal
}

// retentionRun is the state of one call to retain.
type retentionRun struct {
	*Admin
	lease        *leasejob.Lease
	job          *registry.Job
	params       retainParams
	began, saved time.Time
}

// retain advances a retention job from its cursor for up to retainTurn.
func (a *Admin) retain(ctx context.Context, lease *leasejob.Lease, j *registry.Job) (more bool, err error) {
	r := &retentionRun{Admin: a, lease: lease, job: j, began: a.cfg.Clock()}
	if r.params, err = retainParamsOf(j); err != nil {
		j.State, j.Error = registry.JobFailed, "the job's parameters are invalid"
		return false, a.saveJob(ctx, j)
	}
	now, err := a.storeTime(ctx)
	if err != nil || r.params.Paused || now < j.Created.Add(retainDelay) {
		return false, err
	}
	j.State, j.Error, r.saved = registry.JobRunning, "", r.began
	more, err = r.run(ctx)
	switch {
	case errors.Is(err, registry.ErrConflict):
		r.recountUsage(r.job.Tenant, r.params.Changed)
		return false, r.saveAfterConflict(ctx)
	case err != nil && ctx.Err() == nil:
		j.Error = "will retry: " + publicErrorText(err)
	}
	if err != nil {
		return false, errors.Join(err, r.save(context.WithoutCancel(ctx)))
	}
	return more, nil
}

// publicErrorText summarizes err for the job's status. Details go only to the log.
func publicErrorText(err error) string {
	for _, known := range []error{storage.ErrClockSuspect, storage.ErrUnavailable, storage.ErrUnknown, apply.ErrMoving} {
		if errors.Is(err, known) {
			return known.Error()
		}
	}
	return "the store failed"
}

// run processes records until the job finishes or retainTurn has passed.
func (r *retentionRun) run(ctx context.Context) (more bool, err error) {
	target := apply.Target{
		Tenant: r.job.Tenant, Consumer: r.params.Consumer, Window: r.params.Window, Retention: r.params.Retention, ExtendOnly: r.params.ExtendOnly,
	}
	for {
		step, err := target.Apply(ctx, r.cfg.Records, r.job.Cursor, r.checkCurrent)
		r.params.Changed += step.Changed
		if outdated, ok := errors.AsType[*outdatedError](err); ok {
			return false, r.finish(ctx, outdated.state, outdated.reason)
		}
		if errors.Is(err, storage.ErrCursor) && r.job.Cursor != nil {
			r.job.Cursor = nil // restarting is safe, because updated records are skipped
			continue
		}
		if err != nil {
			return false, err
		}
		r.job.Done, r.job.Cursor = r.job.Done+step.Effect.Looked, step.Cursor
		if step.Cursor == nil {
			return false, r.finish(ctx, registry.JobDone, "")
		}
		if over, err := r.betweenSteps(ctx); err != nil || over {
			return over, err
		}
	}
}

// betweenSteps renews the lease and saves progress when due, and then sleeps. It returns true if
// the job must stop, because its turn has run out or the lease was lost.
func (r *retentionRun) betweenSteps(ctx context.Context) (over bool, err error) {
	now := r.cfg.Clock()
	over = now.Sub(r.began) >= retainTurn
	if over || now.Sub(r.saved) >= retainSaveInterval {
		r.saved = now
		if state, err := r.lease.Acquire(ctx); err != nil || !state.Held {
			return true, err
		}
		if err := r.save(ctx); err != nil || over {
			return over, err
		}
	}
	wait := retainPause
	if r.cfg.Busy() {
		wait = retainPauseBusy
	}
	return false, r.cfg.Pause(ctx, wait)
}

// outdatedError stops a job whose tenant, consumer or policy has changed.
type outdatedError struct {
	state  registry.JobState
	reason string
}

func (e *outdatedError) Error() string { return e.reason }

// checkCurrent runs before every write of records. It returns registry.ErrConflict if the job's row
// has changed, as it does when an operator pauses or cancels the job.
func (r *retentionRun) checkCurrent(ctx context.Context) error {
	stored, err := r.reload(ctx, registry.JobPending, registry.JobRunning)
	if err != nil {
		return err
	}
	if stored == nil || stored.Version != r.job.Version {
		return registry.ErrConflict
	}
	return r.checkPolicyCurrent(ctx)
}

// checkPolicyCurrent returns an outdatedError if the job's policy is no longer in effect.
func (r *retentionRun) checkPolicyCurrent(ctx context.Context) error {
	snap, err := r.loadSnapshot(ctx)
	if err != nil {
		return err
	}
	t, c := snap.tenants.Get(r.job.Tenant), snap.declared(r.job.Tenant, r.params.Consumer)
	switch {
	case t == nil || t.State >= registry.TenantDeleting:
		return &outdatedError{registry.JobCancelled, "the tenant is being deleted"}
	case c == nil:
		return &outdatedError{registry.JobFailed, "the consumer is no longer declared"}
	case effectiveWindow(c) != r.params.Window || tenant.EffectiveRetention(c) != r.params.Retention:
		if r.params.ExtendOnly { // the change has started another job, if one is needed
			return &outdatedError{registry.JobCancelled, "the policy changed after the job started"}
		}
		return &outdatedError{registry.JobFailed, "the policy changed after the job started; start a new job"}
	}
	return nil
}

func (r *retentionRun) save(ctx context.Context) error {
	r.params.encodeInto(r.job)
	return r.saveJob(ctx, r.job)
}

// saveAfterConflict adds the unsaved progress to a job that an operator has paused or cancelled,
// so that its status shows how many records were changed.
func (r *retentionRun) saveAfterConflict(ctx context.Context) error {
	stored, err := r.reload(ctx, registry.JobPending, registry.JobRunning, registry.JobCancelled)
	if err != nil || stored == nil || stored.Done > r.job.Done {
		return err
	}
	params, err := retainParamsOf(stored)
	if err != nil || stored.Done == r.job.Done && params.Changed >= r.params.Changed {
		return err
	}
	params.Changed = max(params.Changed, r.params.Changed)
	if stored.State == registry.JobCancelled {
		stored.Done = r.job.Done
	} else if r.job.Cursor != nil { // storing a nil cursor would restart the scan
		stored.Done, stored.Cursor = r.job.Done, r.job.Cursor
	}
	params.encodeInto(stored)
	return r.saveJob(ctx, stored)
}

// reload returns the job's current row, or nil if the job is in none of the states.
func (r *retentionRun) reload(ctx context.Context, states ...registry.JobState) (*registry.Job, error) {
	jobs, err := joblist.OfKind(ctx, r.cfg.Registry.Jobs, registry.Of(r.job.Tenant), retainKind, states...)
	for i := range jobs {
		if jobs[i].ID == r.job.ID {
			return &jobs[i], nil
		}
	}
	return nil, err
}

// recountUsage corrects the tenant's usage counters, which still have the records' old expiries.
func (a *Admin) recountUsage(t claim.TenantID, changed int64) {
	if a.cfg.Quotas != nil && changed > 0 {
		a.cfg.Quotas.Recount(t)
	}
}

func (r *retentionRun) finish(ctx context.Context, s registry.JobState, reason string) error {
	r.job.State, r.job.Error, r.job.Cursor = s, reason, nil
	r.recountUsage(r.job.Tenant, r.params.Changed)
	if err := r.save(ctx); err != nil {
		return err
	}
	r.cfg.Logger.InfoContext(ctx, "retention job finished", "tenant", int64(r.job.Tenant), "consumer", r.params.Consumer,
		"records", r.job.Done, "changed", r.params.Changed, "why", reason)
	return nil
}

// retainJob builds a retention job. Its ID is the request's change ID, which stays the same on a
// retry, so a retried request cannot add a second job.
func retainJob(id registry.ID, c *registry.Consumer, extendOnly bool) registry.Job {
	j := registry.Job{ID: id, Tenant: c.Tenant, Kind: retainKind, State: registry.JobPending}
	(&retainParams{Consumer: c.Name, Window: effectiveWindow(c), Retention: tenant.EffectiveRetention(c), ExtendOnly: extendOnly}).encodeInto(&j)
	return j
}

// extensionJobs returns the job to store with a policy change, if records may have a shorter
// retention than row. They would expire within the new window, and their events would run again.
// Any change of the window or retention stops an earlier job, so not only an increase needs one.
func (a *Admin) extensionJobs(ctx context.Context, before, row *registry.Consumer) []registry.Write[registry.Job] {
	retention := tenant.EffectiveRetention(row)
	unchanged := before != nil && !before.Retired && effectiveWindow(before) == effectiveWindow(row) && tenant.EffectiveRetention(before) == retention
	if unchanged || !slices.ContainsFunc(row.Raises, func(r registry.Raise) bool { return r.From < retention }) {
		return nil
	}
	if before == nil && !a.mayHaveRecords(ctx, row) { // most new consumers have none, and a team file can declare thousands
		return nil
	}
	return []registry.Write[registry.Job]{registry.Put(retainJob(registry.NewID(), row, true))}
}

func isExtension(j *registry.Job) bool {
	p, err := retainParamsOf(j)
	return err == nil && p.ExtendOnly
}

// retainJobOf returns a consumer's newest retention job in one of the states, or nil.
func (a *Admin) retainJobOf(ctx context.Context, t claim.TenantID, consumer string, states ...registry.JobState) (*registry.Job, error) {
	jobs, err := joblist.OfKind(ctx, a.cfg.Registry.Jobs, registry.Of(t), retainKind, states...)
	if err != nil {
		return nil, fmt.Errorf("list jobs: %w", err)
	}
	for i := range jobs {
		if p, err := retainParamsOf(&jobs[i]); err == nil && p.Consumer == consumer {
			return &jobs[i], nil
		}
	}
	return nil, nil
}
