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

// spoilt lists a running job that cannot be read, of a tenant, until it is deleted.
type spoilt struct {
	*dying
	fault registry.Fault
	gone  bool
}

func (s *spoilt) Jobs(ctx context.Context, q registry.JobQuery) (registry.JobPage, error) {
	page, err := s.dying.Jobs(ctx, q)
	if !s.gone {
		page.Unreadable = append(page.Unreadable, s.fault)
	}
	return page, err
}

func (s *spoilt) Apply(ctx context.Context, c registry.Change) (registry.Applied, error) {
	for i, w := range c.Jobs {
		if w.Delete && w.Row.ID.String() == s.fault.Ref.Name && w.Row.Version == s.fault.Version {
			s.gone = true
			c.Jobs = append(c.Jobs[:i:i], c.Jobs[i+1:]...)
		}
	}
	return s.dying.Apply(ctx, c)
}

// TestUnreadablePause: a running job of the platform that cannot be read may be a
// pause, and so is one, until somebody resumes. One of a tenant is none, and neither
// is the mark of a restore, which resuming sweeps must not delete.
func TestUnreadablePause(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		tenant claim.TenantID
		id     registry.ID
		pauses bool
	}{
		"of the platform": {0, registry.ID{1}, true},
		"of a tenant":     {7, registry.ID{1}, false},
		"of a restore":    {0, registry.ID([]byte(registry.RestorePrefix + "........")), false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.clock.Advance(w.fill(t, "a", 10).Sub(claim.FromTime(w.clock.Now())))
			reg := &spoilt{dying: w.registry, fault: registry.Fault{Stored: registry.Stored{
				Ref: registry.Ref{Kind: registry.KindJob, Name: row.id.String()}, Tenant: row.tenant, Head: registry.Head{Version: 3, Created: 5},
			}, Err: registry.ErrDocument}}
			s := w.sweeper(t, func(c *sweep.Config) { c.Registry = reg })
			if _, err := s.RunOnce(t.Context()); errors.Is(err, sweep.ErrPaused) != row.pauses {
				t.Fatalf("RunOnce: %v", err)
			}
			st, err := s.Status(t.Context())
			if err != nil || (st.Paused != nil) != row.pauses {
				t.Fatalf("%+v, %v", st, err)
			}
			if !row.pauses {
				return
			}
			if st.Paused.Since != 5 || st.Paused.Reason == "" {
				t.Errorf("%+v", st.Paused)
			}
			if err := s.Resume(t.Context(), registry.AuditEntry{Actor: "me", Reason: "seen"}); err != nil || !reg.gone {
				t.Fatalf("Resume: %v, deleted %t", err, reg.gone)
			}
			if done, err := s.RunOnce(t.Context()); err != nil || done.Deleted != 10 {
				t.Fatalf("%+v, %v", done, err)
			}
		})
	}
}

func TestPauseReportsARegistryOutage(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.registry.live(0)
	pause, err := w.sweeper(t).Pause(t.Context(), registry.AuditEntry{Actor: "me", Reason: "maintenance"})
	if pause != nil || !errors.Is(err, storage.ErrUnavailable) {
		t.Fatalf("got %+v, %v; want ErrUnavailable", pause, err)
	}
}
