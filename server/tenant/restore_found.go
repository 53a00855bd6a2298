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

const (
	// restoredKind is the kind of the platform's finding that a restore was noticed.
	restoredKind = "restored"
	// lostChangesMax is how many restores may wait to become findings; more are in the log
	// and in the count alone.
	lostChangesMax = 16
	// reportTimeout is how long one is written, and reportPause lies between two tries.
	reportTimeout, reportPause = 5 * time.Second, 5 * time.Second
)

// recordRestore notes that the registry no longer has a change that it had. It marks
// nothing: whoever restored knows whether claims went with it, and a mark stops the
// new events of everybody who gives no event time.
func (s *Syncer) recordRestore(lost checkpoint) {
	s.restores.Add(1)
	select {
	case s.lostChanges <- lost:
	default:
	}
}

// reportRestores raises a finding for each restore that was noticed, one of all servers
// that had seen the change that is gone. It is beside Loads, which it must not hold up.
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

// raiseRestoreFinding reports whether there is a finding now.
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

// restoredFinding is the change that raises it, the same for the same witness.
func restoredFinding(lost checkpoint) registry.Change {
	id := func(what string) registry.ID {
		sum := sha256.Sum256(fmt.Appendf(nil, "warifu/restored/%s/%d/%s", what, lost.revision, lost.change))
		return registry.ID(sum[:len(registry.ID{})])
	}
	details, err := json.Marshal(map[string]any{
		"missing_revision": lost.revision, "missing_change_at_us": lost.at, "next": "warifu restore mark --reason ...",
	})
	if err != nil { // numbers and a text can be written
		details = nil
	}
	return registry.Change{ID: id("change"), Findings: []registry.Write[registry.Finding]{registry.Put(registry.Finding{
		ID: id("finding"), Kind: restoredKind, State: registry.FindingOpen, Details: details,
	})}}
}
