package tenant

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

const restoredKind = "restored"

// checkHistory decides whether the cache must be reloaded after a Load has changed it. previous is
// the cache's position before that Load.
func (s *Syncer) checkHistory(ctx context.Context, previous position) {
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	intact, err := s.position.continues(ctx, s.cfg.Registry, previous)
	s.needsReload = s.needsReload || !intact
	switch {
	case err != nil && s.unchecked.revision == 0:
		s.cfg.Logger.DebugContext(ctx, "cannot check whether the store was restored; reloading all tenants and keys", slog.String("cause", err.Error()))
		s.unchecked = previous.newest
	case err == nil && !intact:
		s.recordRestore(ctx, previous.newest)
	}
}

// repeatFailedCheck reports a restore that a failed check missed.
func (s *Syncer) repeatFailedCheck(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	switch found, err := hasCheckpoint(ctx, s.cfg.Registry, s.unchecked); {
	case found, errors.Is(err, errTooManyAuditEntries):
		s.unchecked = checkpoint{}
	case err == nil:
		s.recordRestore(ctx, s.unchecked)
	}
}

// LostChange is a change that this server had loaded, and that the registry no longer has.
type LostChange struct {
	ID registry.ID
	At claim.Time
}

// LatestLoss returns the change that revealed the latest restore, or nil. Each restore has its own
// pointer. Claims were probably lost too, so the caller should set a restore mark.
func (s *Syncer) LatestLoss() *LostChange { return s.latestLoss.Load() }

// recordRestore counts a detected restore and has writeBack raise a finding.
func (s *Syncer) recordRestore(ctx context.Context, lost checkpoint) {
	s.cfg.Logger.WarnContext(ctx, "the registry lost a change that this server had loaded, so the store was restored; see 'warifu restore status'",
		slog.Int64("revision", int64(s.position.revision)), slog.Int64("missing", int64(lost.revision)))
	s.unchecked = checkpoint{} // so that the same restore is not reported again
	s.restores.Add(1)
	s.unreported.Store(&lost)
	s.latestLoss.Store(&LostChange{ID: lost.change, At: lost.at})
}

// raiseRestoreFinding stores the finding for a detected restore, if there is one. Its IDs derive
// from the lost change, so servers that detect the same loss create only one.
func (s *Syncer) raiseRestoreFinding(ctx context.Context) error {
	lost := s.unreported.Load()
	if lost == nil {
		return nil
	}
	id := func(what string) registry.ID {
		sum := sha256.Sum256(fmt.Appendf(nil, "warifu/restored/%s/%d/%s", what, lost.revision, lost.change))
		return registry.ID(sum[:len(registry.ID{})])
	}
	details := fmt.Appendf(nil, `{"missing_change_at_us":%d,"missing_revision":%d,"next":"warifu restore status"}`, lost.at, lost.revision)
	_, err := s.cfg.Registry.Apply(ctx, registry.Change{ID: id("change"), Findings: []registry.Write[registry.Finding]{registry.Put(registry.Finding{
		ID: id("finding"), Kind: restoredKind, State: registry.FindingOpen, Details: details,
	})}})
	if err != nil && !errors.Is(err, registry.ErrConflict) {
		return fmt.Errorf("create a finding for the detected restore: %w", err)
	}
	s.unreported.CompareAndSwap(lost, nil)
	return nil
}
