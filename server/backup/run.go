package backup

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/warifu/warifu/internal/progress"
)

// Run performs requested and scheduled backups until ctx is done.
func (k *Keeper) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	if k.Every > 0 {
		wg.Go(func() { k.schedule(ctx) })
	}
	for {
		select {
		case <-ctx.Done():
			return nil
		case name := <-k.requests:
			k.create(ctx, name)
		}
	}
}

func (k *Keeper) schedule(ctx context.Context) {
	for {
		if k.due(k.Clock()) {
			if _, err := k.Start(); err != nil && !errors.Is(err, ErrRunning) && !errors.Is(err, ErrNamed) {
				k.recordFailure("", err)
			}
		}
		if k.Pause(ctx, pollInterval) != nil {
			return
		}
	}
}

func (k *Keeper) due(now time.Time) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.mu.running == "" && hasElapsed(k.mu.stats.Last, k.Every, now) && hasElapsed(k.mu.lastAttempt, min(k.Every, retryAfter), now)
}

// hasElapsed reports whether at least d has passed since the given timestamp. It also returns true
// for a timestamp in the future, which means that the clock was set back.
func hasElapsed(earlier time.Time, d time.Duration, now time.Time) bool {
	return earlier.After(now) || now.Sub(earlier) >= d
}

func (k *Keeper) create(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(ctx, backupTimeout)
	defer cancel()
	k.Logger.Info("backup started", "name", name)
	m, err := k.Store.Backup(progress.NewContext(ctx, func(s progress.Step) { k.percent.Store(s.Percent()) }), name)
	if err != nil {
		k.recordFailure(name, err)
		return
	}
	k.Logger.Info("backup finished", "name", name, "of", m.Of, "bytes", m.Bytes)
	k.setLast(m)
	k.mu.Lock()
	k.mu.running, k.mu.stats.Error = "", ""
	k.mu.Unlock()
	if err := k.prune(name); err != nil {
		k.Logger.Error("cannot delete old backups", "cause", err)
	}
}

// recordFailure counts a failed backup and deletes its files. name is "" if it never started.
func (k *Keeper) recordFailure(name string, cause error) {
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
		k.mu.lastAttempt = k.Clock()
	}
}

// prune deletes abandoned backups and the oldest complete ones beyond Keep. It always keeps the
// backup that was just created.
func (k *Keeper) prune(created string) error {
	all, err := k.List()
	if err != nil {
		return err
	}
	slices.SortFunc(all, newestFirst)
	complete, running := 1, k.Running()
	var errs []error
	for _, m := range all {
		switch {
		case m.Name == created, m.Name == running, !m.Whole && !m.Unended:
			continue
		case m.Whole:
			if complete++; complete <= k.Keep {
				continue
			}
		}
		errs = append(errs, k.Store.Delete(m.Name))
	}
	return errors.Join(errs...)
}
