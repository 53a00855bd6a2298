package backup

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

// Run makes what is asked for, and what is due, until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	var all sync.WaitGroup
	defer all.Wait()
	if k.Every > 0 {
		all.Go(func() { k.schedule(ctx) })
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case name := <-k.asked:
			k.make(ctx, name)
		}
	}
}

// schedule asks for one whenever it is due.
func (k *Keeper) schedule(ctx context.Context) {
	for {
		if k.due(k.Clock()) {
			if _, err := k.Start(); err != nil && !errors.Is(err, ErrRunning) && !errors.Is(err, ErrNamed) {
				k.failed("", err)
			}
		}
		if k.Pause(ctx, lookEvery) != nil {
			return
		}
	}
}

// due reports whether one is to be made at now: the last one is old enough, and so is the
// last try.
func (k *Keeper) due(now time.Time) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.mu.running == "" && passed(k.mu.stats.Last, k.Every, now) && passed(k.mu.tried, min(k.Every, retryAfter), now)
}

// passed reports whether d has passed since then. What is ahead of the clock was before it
// was set back, and is not waited for.
func passed(then time.Time, d time.Duration, now time.Time) bool {
	return then.After(now) || now.Sub(then) >= d
}

// make makes one, and deletes those that are too many.
func (k *Keeper) make(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(ctx, takesMax)
	defer cancel()
	k.Logger.Info("backup started", "name", name)
	m, err := k.Store.Backup(ctx, name)
	if err != nil {
		k.failed(name, err)
		return
	}
	k.Logger.Info("backup finished", "name", name, "of", m.Of, "bytes", m.Bytes)
	k.note(m)
	k.mu.Lock()
	k.mu.running, k.mu.stats.Error = "", ""
	k.mu.Unlock()
	if err := k.prune(name); err != nil {
		k.Logger.Error("cannot delete old backups", "cause", err)
	}
}

// failed notes that one failed; "": it was not even begun. What there is of it goes.
func (k *Keeper) failed(name string, cause error) {
	k.Logger.Error("backup failed", "name", name, "cause", cause)
	if name != "" {
		if err := k.Store.Delete(name); err != nil {
			k.Logger.Error("cannot delete incomplete backup", "name", name, "cause", err)
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.stats.Failures++
	k.mu.stats.Error = cause.Error()
	if k.mu.running == name {
		k.mu.running = ""
	}
	if name == "" {
		k.mu.tried = k.Clock()
	}
}

// prune deletes whole ones beyond those to keep, the oldest first, and what was begun and
// never ended. The one that was just made stays.
func (k *Keeper) prune(made string) error {
	all, err := k.List()
	if err != nil {
		return err
	}
	slices.SortFunc(all, newest)
	whole, running := 1, k.Running()
	var faults []error
	for _, m := range all {
		switch {
		case m.Name == made, m.Name == running, !m.Whole && !m.Unended:
			continue
		case m.Whole:
			if whole++; whole <= k.Keep {
				continue
			}
		}
		faults = append(faults, k.Store.Delete(m.Name))
	}
	return errors.Join(faults...)
}
