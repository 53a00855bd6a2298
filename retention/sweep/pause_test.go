package sweep_test

import (
	"context"
	"errors"
	"testing"

	"github.com/warifu/warifu/retention/sweep"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// corruptJobRegistry lists one running job as unreadable, until that job is deleted.
type corruptJobRegistry struct {
	*crashingRegistry
	fault   registry.Fault
	deleted bool
}

func (s *corruptJobRegistry) Jobs(ctx context.Context, q registry.JobQuery) (registry.JobPage, error) {
	page, err := s.crashingRegistry.Jobs(ctx, q)
	if !s.deleted {
		page.Unreadable = append(page.Unreadable, s.fault)
	}
	return page, err
}

func (s *corruptJobRegistry) Apply(ctx context.Context, c registry.Change) (registry.Applied, error) {
	for i, w := range c.Jobs {
		if w.Delete && w.Row.ID.String() == s.fault.Ref.Name && w.Row.Version == s.fault.Version {
			s.deleted = true
			c.Jobs = append(c.Jobs[:i:i], c.Jobs[i+1:]...)
		}
	}
	return s.crashingRegistry.Apply(ctx, c)
}

// A pause is stored as a running platform job (a job of tenant 0), so an unreadable one counts as a
// pause until an operator resumes. A tenant's job is never a pause. Neither is a restore mark, the job
// that records a restore from a backup, which Resume must not delete.
func TestUnreadablePlatformJobPausesTheSweep(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		tenant claim.TenantID
		id     registry.ID
		pauses bool
	}{
		"platform job": {0, registry.ID{1}, true},
		"tenant job":   {7, registry.ID{1}, false},
		"restore mark": {0, registry.ID([]byte(registry.RestorePrefix + "........")), false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			w.clock.Advance(w.insertClaims(t, "a", 10).Sub(claim.FromTime(w.clock.Now())))
			reg := &corruptJobRegistry{crashingRegistry: w.registry, fault: registry.Fault{Stored: registry.Stored{
				Ref: registry.Ref{Kind: registry.KindJob, Name: row.id.String()}, Tenant: row.tenant, Head: registry.Head{Version: 3, Created: 5},
			}, Err: registry.ErrDocument}}
			s := w.newSweeper(t, func(c *sweep.Config) { c.Registry = reg })
			if _, err := s.RunOnce(t.Context()); errors.Is(err, sweep.ErrPaused) != row.pauses {
				t.Fatalf("RunOnce = %v, want ErrPaused: %v", err, row.pauses)
			}
			st, err := s.Status(t.Context())
			if err != nil || (st.Paused != nil) != row.pauses {
				t.Fatalf("Status = %+v, %v; want paused: %v", st, err, row.pauses)
			}
			if !row.pauses {
				return
			}
			if st.Paused.Since != 5 || st.Paused.Reason == "" {
				t.Errorf("pause = %+v, want the job's creation time and a reason", st.Paused)
			}
			if err := s.Resume(t.Context(), registry.AuditEntry{Actor: "me", Reason: "seen"}); err != nil || !reg.deleted {
				t.Fatalf("Resume = %v, job deleted %t; want the job deleted", err, reg.deleted)
			}
			if done, err := s.RunOnce(t.Context()); err != nil || done.Deleted != 10 {
				t.Fatalf("RunOnce after Resume = %+v, %v; want 10 deleted", done, err)
			}
		})
	}
}

func TestPauseReportsARegistryOutage(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.registry.failAfterCalls(0)
	pause, err := w.newSweeper(t).Pause(t.Context(), registry.AuditEntry{Actor: "me", Reason: "maintenance"})
	if pause != nil || !errors.Is(err, storage.ErrUnavailable) {
		t.Fatalf("got %+v, %v; want ErrUnavailable", pause, err)
	}
}
