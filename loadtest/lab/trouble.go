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

// check names what of a scenario this lab cannot do.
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

// settle is how far faults of one process lie apart: it has to have started again.
const settle = 2 * time.Second

// database is a victim; replicas are numbered.
const databaseVictim = -1

// victim is the process that a fault is on.
func victim(l *scenario.Lab, f *scenario.Fault) int {
	switch {
	case f.Kind == scenario.FaultRestartDatabase, f.Kind == scenario.FaultSlowDisk && l.Store == storePostgreSQL:
		return databaseVictim
	case f.Kind == scenario.FaultSlowDisk:
		return 0 // the one server of an embedded store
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

// Make makes one fault, waits, and undoes it, which it does too when ctx ends before.
// It returns when the servers are as they were.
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

// slow has each sync of the store take so much longer.
func (l *Lab) slow(ctx context.Context, by time.Duration) error {
	if l.database != nil {
		return l.database.slow(ctx, by)
	}
	// A new name for a whole file: a sync that looks meanwhile sees the old or the new.
	next := l.delayFile() + ".new"
	if err := os.WriteFile(next, []byte(by.String()), 0o600); err != nil {
		return fmt.Errorf("slow the disk: %w", err)
	}
	if err := os.Rename(next, l.delayFile()); err != nil {
		return fmt.Errorf("slow the disk: %w", err)
	}
	return nil
}
