package sweep

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/storage/registry"
)

// An operator can pause sweeps. The pause is stored in the registry as a running background job of
// kind pauseKind. That row is visible to all servers, survives restarts and is written atomically
// with its audit entry. Resume marks the job as done.
const (
	pauseKind     = "sweep.pause"
	resumeKind    = "sweep.resume"
	pausePagesMax = 100
)

type pauseParams struct {
	Actor  string `json:"actor"`
	Reason string `json:"reason,omitempty"`
}

// Pause stops sweeps on all servers until Resume is called. A running sweep stops at its next lease
// renewal. Records still expire during a pause, but are not deleted.
//
// The caller sets the audit entry's actor, reason and request ID. If sweeps are already paused,
// Pause writes nothing and returns the existing pause.
func (s *Sweeper) Pause(ctx context.Context, audit registry.AuditEntry) (*Pausing, error) {
	active, err := s.readPauses(ctx)
	if err != nil {
		return nil, err
	}
	if active.any() {
		return active.pausing(), nil
	}
	params, err := json.Marshal(pauseParams{Actor: audit.Actor, Reason: audit.Reason})
	if err != nil {
		return nil, fmt.Errorf("pause sweeps: %w", err)
	}
	audit.Action = pauseKind
	job := registry.Job{ID: registry.NewID(), Kind: pauseKind, State: registry.JobRunning, Params: params}
	change := registry.Change{ID: registry.NewID(), Jobs: []registry.Write[registry.Job]{registry.Put(job)}, Audit: []registry.AuditEntry{audit}}
	applied, err := leasejob.Apply(ctx, s.cfg.Registry, s.cfg.Pause, change)
	if err != nil {
		return nil, fmt.Errorf("pause sweeps: %w", err)
	}
	job.Created = applied.At
	s.observePass(ErrPaused)
	return (&pauses{jobs: []registry.Job{job}}).pausing(), nil
}

// Resume lets the servers sweep again. It also deletes the job rows that could not be decoded and
// were therefore assumed to be pauses. It does nothing if sweeps are not paused.
func (s *Sweeper) Resume(ctx context.Context, audit registry.AuditEntry) error {
	active, err := s.readPauses(ctx)
	if err != nil || !active.any() {
		return err
	}
	audit.Action = resumeKind
	change := registry.Change{ID: registry.NewID(), Audit: []registry.AuditEntry{audit}}
	if change.Jobs, err = active.resumeWrites(); err != nil {
		return err
	}
	_, err = leasejob.Apply(ctx, s.cfg.Registry, s.cfg.Pause, change)
	if errors.Is(err, registry.ErrConflict) { // another operator may have resumed first
		if active, readErr := s.readPauses(ctx); readErr == nil && !active.any() {
			err = nil
		}
	}
	if err != nil {
		return fmt.Errorf("resume sweeps: %w", err)
	}
	s.observePass(nil)
	return nil
}

// pauses holds the jobs that pause sweeps, newest first. A running job whose row cannot be decoded,
// because it is corrupt or from a newer Warifu version, might be a pause. To be safe it counts as
// one, unless it is known to be something else: a tenant's job, or the marker of a restore from
// backup.
type pauses struct {
	jobs       []registry.Job
	unreadable []registry.Fault
}

func (ps *pauses) any() bool { return len(ps.jobs)+len(ps.unreadable) > 0 }

func (ps *pauses) addPage(page *registry.JobPage) {
	for _, j := range page.Jobs {
		if j.Kind == pauseKind {
			ps.jobs = append(ps.jobs, j)
		}
	}
	for i := range page.Unreadable {
		if f := &page.Unreadable[i]; f.Tenant == 0 && !f.MarksRestore() {
			ps.unreadable = append(ps.unreadable, page.Unreadable[i])
		}
	}
}

// resumeWrites returns the writes that lift the pauses, as many as fit in one registry.Change.
func (ps *pauses) resumeWrites() (writes []registry.Write[registry.Job], err error) {
	for _, j := range ps.jobs {
		j.State = registry.JobDone
		writes = append(writes, registry.Put(j))
	}
	for i := range ps.unreadable {
		f := &ps.unreadable[i]
		job := registry.Job{Head: f.Head}
		if err := job.ID.UnmarshalText([]byte(f.Ref.Name)); err != nil {
			return nil, fmt.Errorf("resume sweeps: %s: %w", f.Ref, err)
		}
		writes = append(writes, registry.Delete(job))
	}
	return writes[:min(len(writes), registry.ChangeRowsMax)], nil
}

func (s *Sweeper) readPauses(ctx context.Context) (*pauses, error) {
	q := registry.JobQuery{Scope: registry.Platform(), States: []registry.JobState{registry.JobRunning}, Limit: registry.PageMax}
	var active pauses
	for range pausePagesMax {
		page, err := s.cfg.Registry.Jobs(ctx, q)
		if err != nil {
			return nil, fmt.Errorf("check whether sweeps are paused: %w", err)
		}
		active.addPage(&page)
		if q.Cursor = page.Cursor; q.Cursor == nil {
			return &active, nil
		}
	}
	return nil, errors.New("check whether sweeps are paused: too many running jobs to scan")
}

// pausing describes the oldest pause, or returns nil if there is none.
func (ps *pauses) pausing() *Pausing {
	switch {
	case !ps.any():
		return nil
	case len(ps.jobs) == 0:
		f := &ps.unreadable[len(ps.unreadable)-1]
		return &Pausing{Reason: f.Ref.String() + " is unreadable and is treated as a pause; resuming deletes it", Since: f.Created}
	}
	j := &ps.jobs[len(ps.jobs)-1]
	var p pauseParams
	if err := json.Unmarshal(j.Params, &p); err != nil { // the pause still applies
		p.Reason = "unknown"
	}
	return &Pausing{Actor: p.Actor, Reason: p.Reason, Since: j.Created}
}
