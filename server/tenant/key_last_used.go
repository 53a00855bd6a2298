package tenant

import (
	"context"
	"log/slog"
	"maps"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

const (
	seenInterval = registry.SeenGrain
	seenTimeout  = 5 * time.Second
)

// flushLastUsedLoop stores the API keys' last-use times every minute, retrying earlier failures.
func (s *Syncer) flushLastUsedLoop(ctx context.Context) {
	pending := map[string]claim.Time{} // by key ID
	ticks := time.NewTicker(seenInterval)
	defer ticks.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticks.C:
		}
		maps.Copy(pending, s.cfg.Directory.Used())
		s.flushLastUsed(ctx, pending)
	}
}

// flushLastUsed writes the pending last-use times in batches, and deletes the written ones from the
// map. It stops at the first error.
func (s *Syncer) flushLastUsed(ctx context.Context, pending map[string]claim.Time) {
	for len(pending) > 0 && ctx.Err() == nil {
		part := make(map[string]claim.Time, min(len(pending), registry.SeenMax))
		for id, at := range pending {
			if part[id] = at; len(part) == registry.SeenMax {
				break
			}
		}
		bounded, cancel := context.WithTimeout(ctx, seenTimeout)
		err := s.cfg.Registry.Seen(bounded, part)
		cancel()
		if err != nil {
			s.seenFailures.Add(1)
			s.cfg.Logger.DebugContext(ctx, "cannot record when API keys were last used", slog.String("cause", err.Error()))
			return
		}
		for id := range part {
			delete(pending, id)
		}
	}
}
