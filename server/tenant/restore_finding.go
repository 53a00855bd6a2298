package tenant

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/warifu/warifu/internal/backoff"
	"github.com/warifu/warifu/storage/registry"
)

// If a change that this server had cached disappears from the registry, the store was restored from
// a backup. This file reports that as a finding.

const (
	restoredKind = "restored"
	// lostChangesMax limits the queued findings. Further restores are only logged and counted.
	lostChangesMax = 16
	// The timeout for writing a finding, and the delay before a retry.
	reportTimeout, reportPause = 5 * time.Second, 5 * time.Second
)

// recordRestore counts a detected restore and queues a finding. It leaves it to the operator, who
// knows whether claims were lost, to run `warifu restore mark`. That command is too disruptive to
// automate: it blocks all new events that have no event time.
func (s *Syncer) recordRestore(lost checkpoint) {
	s.unchecked = nil // so that the same restore is not reported again
	s.restores.Add(1)
	select {
	case s.lostChanges <- lost:
	default:
	}
}

// reportRestores raises a finding for each detected restore. It runs in a separate goroutine, so
// that it cannot delay cache updates.
func (s *Syncer) reportRestores(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case lost := <-s.lostChanges:
			for !s.raiseRestoreFinding(ctx, lost) {
				if backoff.Sleep(ctx, reportPause) != nil {
					return
				}
			}
		}
	}
}

// raiseRestoreFinding tries once to store the finding, and reports whether it now exists.
func (s *Syncer) raiseRestoreFinding(ctx context.Context, lost checkpoint) bool {
	bounded, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	_, err := s.cfg.Registry.Apply(bounded, restoredFinding(lost))
	if err == nil || errors.Is(err, registry.ErrConflict) { // another server was faster
		return true
	}
	s.cfg.Logger.DebugContext(ctx, "cannot create a finding for the detected restore; will retry", slog.String("cause", err.Error()))
	return false
}

// restoredFinding builds the finding. Its IDs derive from the lost change, so servers that detect
// the same loss create only one.
func restoredFinding(lost checkpoint) registry.Change {
	id := func(what string) registry.ID {
		sum := sha256.Sum256(fmt.Appendf(nil, "warifu/restored/%s/%d/%s", what, lost.revision, lost.change))
		return registry.ID(sum[:len(registry.ID{})])
	}
	details, err := json.Marshal(map[string]any{
		"missing_revision": lost.revision, "missing_change_at_us": lost.at, "next": "warifu restore mark --reason ...",
	})
	if err != nil { // these value types always marshal
		details = nil
	}
	return registry.Change{ID: id("change"), Findings: []registry.Write[registry.Finding]{registry.Put(registry.Finding{
		ID: id("finding"), Kind: restoredKind, State: registry.FindingOpen, Details: details,
	})}}
}
