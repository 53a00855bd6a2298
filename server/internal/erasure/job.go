package erasure

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/server/internal/auditredact"
	"github.com/warifu/warifu/server/internal/joblist"
	"github.com/warifu/warifu/server/settle"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

const (
	// jobDelay lets servers reconcile their fail-open journals, which may name the event in findings.
	jobDelay     = settle.GraceDefault + 5*time.Minute
	pollInterval = time.Minute
	// clockSkewMax is how far ahead of the store a server's clock may be when it dates a delivery.
	clockSkewMax = 5 * time.Second
)

// schedule stores the job for an erasure's second pass, and returns its ID.
func (s *Service) schedule(ctx context.Context, e *event) (string, error) {
	params, err := json.Marshal(e)
	if err != nil {
		return "", err
	}
	j := registry.Job{ID: registry.NewID(), Tenant: e.Tenant, Kind: action, State: registry.JobPending, Params: params}
	return j.ID.String(), s.apply(ctx, registry.Change{Jobs: []registry.Write[registry.Job]{registry.Put(j)}})
}

// Run finishes erasures until ctx is done. It takes no lease, because every step is idempotent.
func (s *Service) Run(ctx context.Context) error {
	if s.cfg.Eraser == nil {
		return nil
	}
	return leasejob.Run(ctx, s.cfg.Pause, func(ctx context.Context) (time.Duration, error) {
		if err := s.finishDue(ctx); err != nil && ctx.Err() == nil {
			s.cfg.Logger.WarnContext(ctx, "background job failed; will retry", "kind", action, "error", err)
		}
		return pollInterval, nil
	})
}

// finishDue runs the jobs that are due. It deletes the finished ones, since they contain event IDs.
func (s *Service) finishDue(ctx context.Context) error {
	jobs, err := s.dueJobs(ctx)
	if err != nil {
		return err
	}
	var errs []error
	var keys []claim.Key
	var deletions []registry.Change
	audited := map[claim.TenantID][]*auditredact.Event{}
	for _, j := range jobs {
		if e, err := s.secondPass(ctx, &j); err != nil {
			errs = append(errs, fmt.Errorf("job %s: %w", j.ID, err))
		} else if e != nil {
			keys, audited[e.Tenant] = append(keys, e.key()), append(audited[e.Tenant], e.audited(j.Created.Add(clockSkewMax)))
			deletions = append(deletions, registry.Change{
				Jobs: []registry.Write[registry.Job]{registry.Delete(j)}, Audit: []registry.AuditEntry{e.auditEntry(action + ".done")},
			})
		}
	}
	for id, events := range audited { // one tenant's events share the passes over its log
		if err := s.redactAudit(ctx, id, events); err != nil {
			return errors.Join(append(errs, err)...)
		}
	}
	if len(keys) > 0 {
		if err := s.cfg.Eraser.EraseKeys(ctx, keys); err != nil {
			return err
		}
	}
	for _, c := range deletions {
		if err := s.apply(ctx, c); !errors.Is(err, registry.ErrConflict) { // a conflict means that another server finished it
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// secondPass erases a job's event again and returns it, or nil if its tombstone is still needed.
func (s *Service) secondPass(ctx context.Context, j *registry.Job) (*event, error) {
	var e event
	if err := json.Unmarshal(j.Params, &e); err != nil {
		return nil, err
	}
	if pending, err := s.cfg.Eraser.EraseRecord(ctx, e.key(), e.Fence); pending || err != nil {
		return nil, err
	}
	return &e, s.eraseTraces(ctx, &e, j.Created.Add(clockSkewMax))
}

func (s *Service) redactAudit(ctx context.Context, id claim.TenantID, events []*auditredact.Event) error {
	log := auditredact.Log{Registry: s.cfg.Registry, Tenant: id}
	if _, err := log.Find(ctx, events...); err != nil {
		return err
	}
	return log.Redact(ctx, events...)
}

func (s *Service) dueJobs(ctx context.Context) ([]registry.Job, error) {
	jobs, err := joblist.OfKind(ctx, s.cfg.Registry.Jobs, registry.Platform(), action, registry.JobPending)
	if len(jobs) == 0 {
		return nil, err
	}
	leases, err := s.cfg.Registry.Leases(ctx) // for the store's time
	return slices.DeleteFunc(jobs, func(j registry.Job) bool { return leases.Now < j.Created.Add(jobDelay) }), err
}
