package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/warifu/warifu/internal/backoff"
	"github.com/warifu/warifu/loadtest/scenario"
)

// check returns an error for each part of the scenario that a lab does not support.
func check(s *scenario.Scenario) error {
	var errs []error
	for i := range s.Streams {
		if st := &s.Streams[i]; st.Tenant != "" {
			errs = append(errs, fmt.Errorf("stream %q sets a tenant, but lab servers have only one tenant; remove the field", st.Name))
		}
	}
	for i := range s.Faults {
		f := &s.Faults[i]
		if f.Kind == scenario.FaultSlowDisk && s.Lab.Store == storePostgreSQL && f.Delay > commitDelayMax {
			errs = append(errs, fmt.Errorf("fault %d: delay must be at most %v on PostgreSQL", i+1, commitDelayMax))
		}
		for j := range s.Faults[:i] {
			if g := &s.Faults[j]; victim(s.Lab, f) == victim(s.Lab, g) && f.At < g.At+g.For+settle && g.At < f.At+f.For+settle {
				errs = append(errs, fmt.Errorf("faults %d and %d target the same process and must be at least %v apart", j+1, i+1, settle))
			}
		}
	}
	return errors.Join(errs...)
}

// settle is the minimum time between two faults on one process, which lets it restart.
const settle = 2 * time.Second

const databaseVictim = -1

// victim returns the index of the replica that f affects, or targetDatabase.
func victim(l *scenario.Lab, f *scenario.Fault) int {
	switch {
	case f.Kind == scenario.FaultRestartDatabase, f.Kind == scenario.FaultSlowDisk && l.Store == storePostgreSQL:
		return databaseVictim
	case f.Kind == scenario.FaultSlowDisk:
		return 0 // an embedded store has only one replica
	}
	return f.Replica
}

func slowsDisk(s *scenario.Scenario) bool {
	for i := range s.Faults {
		if s.Faults[i].Kind == scenario.FaultSlowDisk {
			return true
		}
	}
	return false
}

// Make injects a fault and undoes it after f.For, or earlier if ctx is done. It returns when the
// servers are restored.
func (l *Lab) Make(ctx context.Context, f *scenario.Fault) error {
	undoing := context.WithoutCancel(ctx)
	switch f.Kind {
	case scenario.FaultKillReplica:
		r := l.replicas[f.Replica]
		return during(ctx, f.For, r.kill, func() error { return r.start(undoing) })
	case scenario.FaultPauseReplica:
		r := l.replicas[f.Replica]
		return during(ctx, f.For, r.pause, r.resume)
	case scenario.FaultRestartDatabase:
		return during(ctx, f.For, l.database.server.Kill, func() error { return l.database.start(undoing) })
	case scenario.FaultSlowDisk:
		return during(ctx, f.For, func() error { return l.slow(ctx, f.Delay) }, func() error { return l.slow(undoing, 0) })
	}
	return fmt.Errorf("unknown fault kind %q", f.Kind)
}

func during(ctx context.Context, lasts time.Duration, begin, end func() error) error {
	if err := begin(); err != nil {
		return err
	}
	_ = backoff.Sleep(ctx, lasts) // the fault is undone even if ctx is done
	return end()
}

// slow adds a delay to each of the store's syncs.
func (l *Lab) slow(ctx context.Context, by time.Duration) error {
	if l.database != nil {
		return l.database.slow(ctx, by)
	}
	// Replace the file atomically, because a sync may read it at any time.
	next := l.delayFile() + ".new"
	if err := os.WriteFile(next, []byte(by.String()), 0o600); err != nil {
		return fmt.Errorf("slow the disk: %w", err)
	}
	if err := os.Rename(next, l.delayFile()); err != nil {
		return fmt.Errorf("slow the disk: %w", err)
	}
	return nil
}
