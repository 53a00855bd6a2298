package sweep

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/storage/registry"
)

// Sweeps are paused while a job of this kind is running: a row that all servers
// see, that outlives all of them, and that is written together with its audit
// entry. Resume ends it; it stays in the list of jobs.
const (
	pauseKind  = "sweep.pause"
	resumeKind = "sweep.resume"
	// pausePagesMax bounds how many jobs are looked through.
	pausePagesMax = 100
)

// pauseParams is what a job knows of its pause.
type pauseParams struct {
	Actor  string `json:"actor"`
	Reason string `json:"reason,omitempty"`
}

// Pause stops all servers' sweeps, before long (shift.SaveEvery) and until Resume. by
// says who does it, why, and with which request; the rest of it is filled in.
// Where they are paused already nothing changes. Nothing that is expired comes
// back by it: answers do not depend on sweeps.
func (s *Sweeper) Pause(ctx context.Context, by registry.AuditEntry) (*Pausing, error) {
	active, err := s.readPauses(ctx)
	if err != nil || active.any() {
		return active.pausing(), err
	}
	params, err := json.Marshal(pauseParams{Actor: by.Actor, Reason: by.Reason})
	if err != nil {
		return nil, fmt.Errorf("pause sweeps: %w", err)
	}
	by.Action = pauseKind
	job := registry.Job{ID: registry.NewID(), Kind: pauseKind, State: registry.JobRunning, Params: params}
	change := registry.Change{ID: registry.NewID(), Jobs: []registry.Write[registry.Job]{registry.Put(job)}, Audit: []registry.AuditEntry{by}}
	applied, err := leasejob.Apply(ctx, s.cfg.Registry, s.cfg.Pause, change)
	if err != nil {
		return nil, fmt.Errorf("pause sweeps: %w", err)
	}
	job.Created = applied.At
	s.observePass(ErrPaused)
	return (&pauses{jobs: []registry.Job{job}}).pausing(), nil
}

// Resume lets them go on, with each server's next look. A job that cannot be read,
// and so may be a pause, is deleted: whoever resumes has been told of it. Where they
// are not paused nothing changes.
func (s *Sweeper) Resume(ctx context.Context, by registry.AuditEntry) error {
	active, err := s.readPauses(ctx)
	if err != nil || !active.any() {
		return err
	}
	by.Action = resumeKind
	change := registry.Change{ID: registry.NewID(), Audit: []registry.AuditEntry{by}}
	if change.Jobs, err = active.resumeWrites(); err != nil {
		return err
	}
	_, err = leasejob.Apply(ctx, s.cfg.Registry, s.cfg.Pause, change)
	if errors.Is(err, registry.ErrConflict) { // somebody else resumed
		if active, again := s.readPauses(ctx); again == nil && !active.any() {
			err = nil
		}
	}
	if err != nil {
		return fmt.Errorf("resume sweeps: %w", err)
	}
	s.observePass(nil)
	return nil
}

// pauses is what pauses sweeps. A running job that cannot be read, of a later version
// perhaps or damaged, may be a pause unless it is a tenant's or marks a restore: what somebody has paused
// does not begin again because the row that says so is spoilt.
type pauses struct {
	jobs       []registry.Job
	unreadable []registry.Fault
}

func (h *pauses) any() bool { return len(h.jobs)+len(h.unreadable) > 0 }

// addPage adds what one page has.
func (h *pauses) addPage(page *registry.JobPage) {
	for _, j := range page.Jobs {
		if j.Kind == pauseKind {
			h.jobs = append(h.jobs, j)
		}
	}
	for i := range page.Unreadable {
		if f := &page.Unreadable[i]; f.Tenant == 0 && !f.MarksRestore() {
			h.unreadable = append(h.unreadable, page.Unreadable[i])
		}
	}
}

// resumeWrites is what ends all of it, or as much as one change can.
func (h *pauses) resumeWrites() (writes []registry.Write[registry.Job], err error) {
	for _, j := range h.jobs {
		j.State = registry.JobDone
		writes = append(writes, registry.Put(j))
	}
	for i := range h.unreadable {
		f := &h.unreadable[i]
		gone := registry.Job{Head: f.Head}
		if err := gone.ID.UnmarshalText([]byte(f.Ref.Name)); err != nil {
			return nil, fmt.Errorf("resume sweeps: %s: %w", f.Ref, err)
		}
		writes = append(writes, registry.Delete(gone))
	}
	return writes[:min(len(writes), registry.ChangeRowsMax)], nil
}

// readPauses returns what pauses sweeps.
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

// pausing is what the oldest of the jobs, which are newest first, says; nil where
// nothing pauses.
func (h *pauses) pausing() *Pausing {
	switch {
	case !h.any():
		return nil
	case len(h.jobs) == 0:
		f := &h.unreadable[len(h.unreadable)-1]
		return &Pausing{Reason: f.Ref.String() + " is unreadable and is treated as a pause; resuming deletes it", Since: f.Created}
	}
	j := &h.jobs[len(h.jobs)-1]
	var p pauseParams
	if err := json.Unmarshal(j.Params, &p); err != nil { // it pauses all the same
		p.Reason = "unknown"
	}
	return &Pausing{Actor: p.Actor, Reason: p.Reason, Since: j.Created}
}
