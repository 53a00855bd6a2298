package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/retention/apply"
	"github.com/warifu/warifu/retention/window"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/registry"
)

// retentionService serves warifu.v1.RetentionService. It previews and controls the background job
// that applies a consumer's changed retention to existing records.
type retentionService struct{ *Admin }

const (
	// previewSteps limits the store calls for one page of a preview.
	previewSteps = 10
	// updateTriesMax limits the tries to pause, resume or cancel a job. The write conflicts if the
	// job saves its progress at the same time.
	updateTriesMax = 4
	limitJobAction = "RETENTION_JOB_ACTION_PAUSE, _RESUME or _CANCEL"
)

var (
	errNoJob       = fault.New(warifuv1.Reason_REASON_NOT_FOUND, "this consumer has no retention job")
	errJobFinished = fault.New(warifuv1.Reason_REASON_PRECONDITION, "the job has already finished; nothing was changed")
)

// PreviewRetention counts how the current policy would change a page of records.
func (s *retentionService) PreviewRetention(ctx context.Context, m *warifuv1.PreviewRetentionRequest) (*warifuv1.PreviewRetentionResponse, error) {
	actor, err := s.tenantCaller(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	p, err := s.parsePage(actor, "retention", 0, m.GetPageToken(), m.GetConsumer())
	if err != nil {
		return nil, err
	}
	row := actor.declared(actor.tenantID(), m.GetConsumer())
	if row == nil {
		return nil, errNoConsumer
	}
	effect, cursor, err := s.previewRetention(ctx, row, p.cursor)
	if err != nil {
		return nil, err
	}
	return &warifuv1.PreviewRetentionResponse{
		Effect: effectMessage(&effect), RedeliveryWindow: durationpb.New(effectiveWindow(row)), Retention: durationpb.New(tenant.EffectiveRetention(row)),
		Version: row.Version, NextPageToken: s.nextPageToken(&p, cursor),
	}, nil
}

func (a *Admin) previewRetention(ctx context.Context, row *registry.Consumer, cursor []byte) (sum apply.Effect, next []byte, err error) {
	t := apply.Target{Tenant: row.Tenant, Consumer: row.Name, Window: effectiveWindow(row), Retention: tenant.EffectiveRetention(row)}
	for range previewSteps {
		step, err := t.Preview(ctx, a.cfg.Records, cursor)
		if err != nil {
			return sum, nil, readFault(err)
		}
		sum = sum.Plus(&step.Effect)
		if cursor = step.Cursor; cursor == nil {
			break
		}
	}
	return sum, cursor, nil
}

// ApplyRetention starts a job that applies the current policy to existing records. It also rewrites
// the consumer's registry row unchanged, conditional on the version that the caller sent. This
// ensures that the policy is the one that the caller previewed, and that only one of two concurrent
// requests starts a job.
func (s *retentionService) ApplyRetention(ctx context.Context, m *warifuv1.ApplyRetentionRequest) (*warifuv1.ApplyRetentionResponse, error) {
	if err := validateChange(m.GetChange(), true); err != nil {
		return nil, err
	}
	actor, err := s.tenantCaller(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	if err := actor.checkCanCreate(0, 1, "jobs"); err != nil {
		return nil, err
	}
	declared := actor.declared(actor.tenantID(), m.GetConsumer())
	if declared == nil {
		return nil, errNoConsumer
	}
	row := *declared
	job := retainJob(actor.changeID(m), &row, false)
	res := &warifuv1.ApplyRetentionResponse{Job: retainMessage(&job), Consequence: s.consequence(ctx, actor.tenant, row.Name, retainNotes(&row))}
	if m.GetChange().GetDryRun() {
		if err := checkVersion(m.GetChange(), row.Version); err != nil {
			return nil, err
		}
		effect, _, err := s.previewRetention(ctx, &row, nil)
		res.Effect = effectMessage(&effect)
		return res, err
	}
	jobs := []registry.Write[registry.Job]{registry.Put(job)}
	switch existing, err := s.retainJobOf(ctx, actor.tenantID(), row.Name, registry.JobPending, registry.JobRunning); {
	case err != nil:
		return nil, readFault(err)
	case existing != nil && existing.ID == job.ID: // a retry of an applied change
		res.Job = retainMessage(existing)
		return res, nil
	case existing != nil && isExtension(existing): // the new job does its work too
		existing.State, existing.Cursor = registry.JobCancelled, nil
		jobs = append(jobs, registry.Put(*existing))
	case existing != nil:
		return nil, fault.New(warifuv1.Reason_REASON_PRECONDITION,
			fmt.Sprintf("job %s is already applying retention to this consumer; wait for it or cancel it first", existing.ID))
	}
	row.Version = m.GetChange().GetExpectedVersion()
	err = s.apply(ctx, registry.Change{
		ID: job.ID, Consumers: []registry.Write[registry.Consumer]{registry.Put(row)}, Jobs: jobs,
		Audit: []registry.AuditEntry{actor.auditEntry(retainKind, row.Name, m.GetChange(), nil, retainMessage(&job))},
	})
	if err != nil {
		return nil, writeFault(err)
	}
	res.Job, err = afterCommit(s.retentionJob(ctx, actor, row.Name))
	return res, err
}

// retainNotes describes the effects of a retention job for the operator.
func retainNotes(c *registry.Consumer) []string {
	out := []string{
		fmt.Sprintf("existing records get a redelivery window of %s and a retention of %s; their other policy settings do not change",
			window.Text(effectiveWindow(c)), window.Text(tenant.EffectiveRetention(c))),
		"no record expires immediately; each is retained for at least one redelivery window after the change, tombstones are never shortened, and in-doubt records never expire",
		"a duplicate that arrives after the shortened expiry is treated as new, or as TOO_OLD if it has an event_time",
	}
	if len(c.Raises) > 0 {
		out = append(out, "events whose records may have expired before retention was raised remain TOO_OLD, because expired records cannot be recovered")
	}
	return out
}

// GetRetentionJob returns the newest job of a consumer.
func (s *retentionService) GetRetentionJob(ctx context.Context, m *warifuv1.GetRetentionJobRequest) (*warifuv1.GetRetentionJobResponse, error) {
	actor, err := s.tenantCaller(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	job, err := s.retentionJob(ctx, actor, m.GetConsumer())
	return &warifuv1.GetRetentionJobResponse{Job: job}, err
}

func (a *Admin) retentionJob(ctx context.Context, actor *caller, consumer string) (*warifuv1.RetentionJob, error) {
	job, err := a.retainJobOf(ctx, actor.tenantID(), consumer)
	switch {
	case err != nil:
		return nil, readFault(err)
	case job == nil:
		return nil, errNoJob
	}
	return retainMessage(job), nil
}

// UpdateRetentionJob pauses, resumes or cancels the newest job.
func (s *retentionService) UpdateRetentionJob(ctx context.Context, m *warifuv1.UpdateRetentionJobRequest) (*warifuv1.UpdateRetentionJobResponse, error) {
	if err := validateChange(m.GetChange(), false); err != nil {
		return nil, err
	}
	actor, err := s.tenantCaller(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	for try := 1; ; try++ {
		job, err := s.updateRetention(ctx, actor, m)
		// A conflict means that the job saved its progress concurrently. Retry, unless the request
		// is conditional on a specific version of the job.
		if errors.Is(err, registry.ErrConflict) && m.GetChange().GetExpectedVersion() == 0 && try < updateTriesMax {
			continue
		}
		if _, isFault := errors.AsType[*fault.Fault](err); err != nil && !isFault {
			err = writeFault(err)
		}
		if err != nil {
			return nil, err
		}
		return &warifuv1.UpdateRetentionJobResponse{Job: job}, nil
	}
}

func (s *retentionService) updateRetention(ctx context.Context, actor *caller, m *warifuv1.UpdateRetentionJobRequest) (*warifuv1.RetentionJob, error) {
	job, err := s.retainJobOf(ctx, actor.tenantID(), m.GetConsumer())
	if err != nil {
		return nil, err
	}
	if job == nil {
		return nil, errNoJob
	}
	before, expected := retainMessage(job), m.GetChange().GetExpectedVersion()
	action, done, err := applyJobAction(job, m.GetAction())
	if err != nil || done {
		return before, err
	}
	if expected != 0 && m.GetChange().GetDryRun() {
		if err := checkVersion(m.GetChange(), job.Version); err != nil {
			return nil, err
		}
	}
	after := retainMessage(job)
	if m.GetChange().GetDryRun() {
		return after, nil
	}
	job.Version = cmp.Or(expected, job.Version)
	err = s.apply(ctx, registry.Change{
		ID: actor.changeID(m), Jobs: []registry.Write[registry.Job]{registry.Put(*job)},
		Audit: []registry.AuditEntry{actor.auditEntry(retainKind+"."+action, m.GetConsumer(), m.GetChange(), before, after)},
	})
	if job.State == registry.JobCancelled && (err == nil || errors.Is(err, storage.ErrUnknown)) {
		s.recountUsage(job.Tenant, after.GetChanged()) // an idle job never runs again to do this itself
	}
	after.Version++
	return after, err
}

// applyJobAction pauses, resumes or cancels j in memory. done is true if j was already in that
// state.
func applyJobAction(j *registry.Job, a warifuv1.RetentionJobAction) (action string, done bool, err error) {
	p, err := retainParamsOf(j)
	if err != nil {
		return "", false, fault.Internal(err)
	}
	state := j.State
	switch a {
	case warifuv1.RetentionJobAction_RETENTION_JOB_ACTION_PAUSE:
		done, action, p.Paused = p.Paused, "pause", true
	case warifuv1.RetentionJobAction_RETENTION_JOB_ACTION_RESUME:
		done, action, p.Paused = !p.Paused, "resume", false
	case warifuv1.RetentionJobAction_RETENTION_JOB_ACTION_CANCEL:
		done, action = state == registry.JobCancelled, "cancel"
		j.State, j.Cursor = registry.JobCancelled, nil
	default:
		return "", false, fault.Invalid("action", limitJobAction)
	}
	if over := state > registry.JobRunning; over && !(done && action == "cancel") {
		return "", false, errJobFinished
	}
	p.encodeInto(j)
	return action, done, nil
}

func retainMessage(j *registry.Job) *warifuv1.RetentionJob {
	p, err := retainParamsOf(j)
	if err != nil {
		p = retainParams{}
	}
	return &warifuv1.RetentionJob{
		Id: j.ID.String(), Consumer: p.Consumer, State: jobStates[j.State], Paused: p.Paused && j.State <= registry.JobRunning,
		RedeliveryWindow: optionalDuration(p.Window), Retention: optionalDuration(p.Retention), Looked: j.Done, Changed: p.Changed, Error: j.Error,
		CreatedAt: optionalTimestamp(j.Created), UpdatedAt: optionalTimestamp(j.Updated), Version: j.Version,
	}
}

func effectMessage(e *apply.Effect) *warifuv1.RetentionEffect {
	out := &warifuv1.RetentionEffect{Looked: e.Looked, Unchanged: e.Unchanged, Longer: e.Longer, Shorter: e.Shorter, SameExpiry: e.SameExpiry}
	for i, s := range e.Shifts {
		shift := &warifuv1.RetentionShift{Longer: s.Longer, Shorter: s.Shorter}
		if i < len(apply.Bounds) {
			shift.UpTo = durationpb.New(apply.Bounds[i])
		}
		out.Shifts = append(out.Shifts, shift)
	}
	return out
}
