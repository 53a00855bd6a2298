package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

const (
	// jobPagesMax bounds how many jobs are looked through.
	jobPagesMax = 1000
	// jobLeaseTTL is how long another server waits for one that has died.
	jobLeaseTTL = 2 * time.Minute
)

// jobKind is one kind of job: how often it is looked for, and what is done with each
// for a while; true: the job has more.
type jobKind struct {
	name         string
	pollInterval time.Duration
	run          func(context.Context, *leasejob.Lease, *registry.Job) (more bool, err error)
}

// Run works at jobs until ctx ends: it purges deleted tenants, and has records follow
// their policies. Any number of servers may run it: one at a time has the lease of a
// kind, and two would do no harm.
func (a *Admin) Run(ctx context.Context) error {
	all := []jobKind{
		{purgeKind, purgePollInterval, func(ctx context.Context, lease *leasejob.Lease, j *registry.Job) (bool, error) {
			return false, a.purge(ctx, lease, j)
		}},
		{retainKind, retainPollInterval, a.retain},
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan error, len(all))
	for i := range all {
		go func() {
			defer cancel() // what ends by itself ends the other
			ended <- a.runKind(ctx, &all[i])
		}()
	}
	var errs []error
	for range all {
		errs = append(errs, <-ended)
	}
	return errors.Join(errs...)
}

// runKind does one kind until ctx ends.
func (a *Admin) runKind(ctx context.Context, kind *jobKind) error {
	return leasejob.Run(ctx, a.cfg.Pause, func(ctx context.Context) (time.Duration, error) {
		more, err := a.runPending(ctx, kind)
		if err != nil && ctx.Err() == nil {
			a.cfg.Logger.WarnContext(ctx, "background job failed; will retry", "kind", kind.name, "error", err)
		}
		if more && err == nil {
			return 0, nil
		}
		return kind.pollInterval, nil
	})
}

// runPending gives each job that is there its time, if no other server does it.
func (a *Admin) runPending(ctx context.Context, kind *jobKind) (more bool, err error) {
	jobs, err := a.listJobs(ctx, registry.Platform(), kind.name, registry.JobPending, registry.JobRunning)
	if err != nil {
		return false, err
	}
	var errs []error
	for _, j := range slices.Backward(jobs) { // the oldest first; one that fails holds up no other
		again, err := a.runLeased(ctx, kind, &j)
		if err != nil {
			errs = append(errs, fmt.Errorf("job %s: %w", j.ID, err))
		}
		more = more || again
	}
	return more, errors.Join(errs...)
}

// runLeased works at one job under the lease; another server may have it.
func (a *Admin) runLeased(ctx context.Context, kind *jobKind, j *registry.Job) (more bool, err error) {
	lease := &leasejob.Lease{Registry: a.cfg.Registry, Name: kind.name, Owner: a.cfg.Owner, TTL: jobLeaseTTL}
	if state, err := lease.Acquire(ctx); err != nil || !state.Held {
		return false, err
	}
	more, err = kind.run(ctx, lease, j)
	return more, errors.Join(err, lease.Release(ctx))
}

// listJobs returns the jobs of a kind in these states, newest first.
func (a *Admin) listJobs(ctx context.Context, scope registry.Scope, kind string, states ...registry.JobState) ([]registry.Job, error) {
	q := registry.JobQuery{Scope: scope, States: states, Limit: registry.PageMax}
	var jobs []registry.Job
	for range jobPagesMax {
		page, err := a.cfg.Registry.Jobs(ctx, q)
		if err != nil {
			return nil, err
		}
		for _, j := range page.Jobs {
			if j.Kind == kind {
				jobs = append(jobs, j)
			}
		}
		if q.Cursor = page.Cursor; q.Cursor == nil {
			break
		}
	}
	return jobs, nil
}

// storeTime is the time of the registry, by which rows are dated.
func (a *Admin) storeTime(ctx context.Context) (claim.Time, error) {
	kind, err := a.cfg.Registry.Leases(ctx)
	return kind.Now, err
}

// saveJob stores how far a job is, and takes its new version over.
func (a *Admin) saveJob(ctx context.Context, j *registry.Job) error {
	if err := a.apply(ctx, registry.Change{ID: registry.NewID(), Jobs: []registry.Write[registry.Job]{registry.Put(*j)}}); err != nil {
		return fmt.Errorf("save a job: %w", err)
	}
	j.Version++
	return nil
}
