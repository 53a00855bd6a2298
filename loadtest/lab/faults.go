package lab

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/warifu/warifu/loadtest/scenario"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// validateScenario returns an error for each part of the scenario that cannot run in a lab, the set
// of local servers that the load test starts itself.
func validateScenario(s *scenario.Scenario) error {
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
			if g := &s.Faults[j]; faultTarget(s.Lab, f) == faultTarget(s.Lab, g) && f.At < g.At+g.For+faultGapMin && g.At < f.At+f.For+faultGapMin {
				errs = append(errs, fmt.Errorf("faults %d and %d target the same process and must be at least %v apart", j+1, i+1, faultGapMin))
			}
		}
	}
	return errors.Join(errs...)
}

// faultGapMin is the minimum time between two injected faults on one process, so that the process
// can restart.
const faultGapMin = 2 * time.Second

const targetDatabase = -1

// faultTarget returns the index of the replica that f affects, or targetDatabase.
func faultTarget(l *scenario.Lab, f *scenario.Fault) int {
	switch {
	case f.Kind == scenario.FaultRestartDatabase, f.Kind == scenario.FaultSlowDisk && l.Store == storePostgreSQL:
		return targetDatabase
	case f.Kind == scenario.FaultSlowDisk:
		return 0 // an embedded store has only one replica
	}
	return f.Replica
}

func slowsDisk(s *scenario.Scenario) bool {
	return slices.ContainsFunc(s.Faults, func(f scenario.Fault) bool { return f.Kind == scenario.FaultSlowDisk })
}

// Make injects a fault and undoes it after f.For, or earlier if ctx is done. It returns when the
// servers are restored.
func (l *Lab) Make(ctx context.Context, f *scenario.Fault) error {
	undoCtx := context.WithoutCancel(ctx)
	switch f.Kind {
	case scenario.FaultKillReplica:
		r := l.replicas[f.Replica]
		return injectFor(ctx, f.For, r.kill, func() error { return r.start(undoCtx) })
	case scenario.FaultPauseReplica:
		r := l.replicas[f.Replica]
		return injectFor(ctx, f.For, r.pause, r.resume)
	case scenario.FaultRestartDatabase:
		return injectFor(ctx, f.For, l.database.server.Kill, func() error { return l.database.start(undoCtx) })
	case scenario.FaultSlowDisk:
		return injectFor(ctx, f.For, func() error { return l.setSyncDelay(ctx, f.Delay) }, func() error { return l.setSyncDelay(undoCtx, 0) })
	}
	return fmt.Errorf("unknown fault kind %q", f.Kind)
}

func injectFor(ctx context.Context, duration time.Duration, begin, end func() error) error {
	if err := begin(); err != nil {
		return err
	}
	_ = backoff.Sleep(ctx, duration) // the fault is undone even if ctx is done
	return end()
}

// setSyncDelay adds a delay to each of the store's disk syncs.
func (l *Lab) setSyncDelay(ctx context.Context, delay time.Duration) error {
	if l.database != nil {
		return l.database.setSyncDelay(ctx, delay)
	}
	// The embedded store reads the delay from this file when it syncs, so replace it atomically.
	next := l.delayFile() + ".new"
	if err := os.WriteFile(next, []byte(delay.String()), 0o600); err != nil {
		return fmt.Errorf("slow the disk: %w", err)
	}
	if err := os.Rename(next, l.delayFile()); err != nil {
		return fmt.Errorf("slow the disk: %w", err)
	}
	return nil
}
