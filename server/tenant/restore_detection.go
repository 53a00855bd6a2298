package tenant

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// A Syncer keeps a server's cache of tenants, consumers and API keys current. It polls
// Registry.Load for the changes after the last revision that it saw. This file detects that the
// registry was restored from a backup, and so has lost changes that the cache still holds.

// checkpoint identifies a registry change. While its audit entry exists, the registry's history up
// to that change is intact. The revision alone would not prove this, because a restored registry
// reuses revision numbers.
type checkpoint struct {
	revision registry.Revision // 0 for the empty history, which is always intact
	change   registry.ID
	at       claim.Time
}

// orLater returns this checkpoint or the change that last wrote the given row, whichever is later.
func (cp checkpoint) orLater(h *registry.Head) checkpoint {
	if h.Revision <= cp.revision {
		return cp
	}
	return checkpoint{revision: h.Revision, change: h.Change, at: h.Updated}
}

// historyState tracks the checks for a restore. Watching for a drop in the revision is not enough:
// if a restore takes it from 10 to 8 and three changes follow, the next Load sees 11. The cache
// would keep an API key created at revision 9, which no longer exists and so cannot be revoked.
type historyState struct {
	// trusted is the newest change that the cache held at the last successful check. verifiedAt is
	// the time of that check.
	trusted    checkpoint
	verifiedAt time.Time
	// needsCheck is set when a Load returns rows or fails.
	needsCheck bool
	// loadedSince is the revision that was passed to the last Load.
	loadedSince registry.Revision
	// needsReload forces a full Load, because the trusted change is gone or could not be checked.
	needsReload bool
}

// markVerified records that the cache matched the registry at the given time.
func (s *Syncer) markVerified(began time.Time) {
	s.history = historyState{trusted: s.rows.newest(), verifiedAt: began}
}

// announceReset tells the OnChange callback to drop its cached state. If the revision went
// backwards, it also reports a restore.
func (s *Syncer) announceReset(ctx context.Context, wentBack bool, revision registry.Revision) {
	if wentBack {
		s.cfg.Logger.WarnContext(ctx, "the registry revision went backwards, so the store was restored; run 'warifu restore mark' unless the servers have set a mark",
			slog.Int64("revision", int64(revision)), slog.Int64("before", int64(s.rows.Revision())))
		s.recordRestore(s.rows.newest())
	}
	s.cfg.OnChange(&registry.Changes{Full: true})
}

// verifyHistory checks that the registry still has the trusted change, and schedules a full reload
// if not. It runs between Loads, when needsCheck is set or historyInterval has passed.
func (s *Syncer) verifyHistory(ctx context.Context, began time.Time) {
	if !s.history.needsCheck && began.Sub(s.history.verifiedAt) < historyInterval {
		return
	}
	bounded, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	s.repeatFailedCheck(bounded)
	found, err := hasCheckpoint(bounded, s.cfg.Registry, s.history.trusted)
	if err == nil && found {
		err = s.loadAfter(bounded, s.history.trusted)
	}
	switch {
	case ctx.Err() != nil: // shutting down
	case err != nil:
		s.cfg.Logger.DebugContext(ctx, "cannot check whether the store was restored; reloading all tenants and keys", slog.String("cause", err.Error()))
		s.history.needsReload = true
		if len(s.unchecked) == 0 {
			s.unchecked = []checkpoint{s.history.trusted, s.rows.newest()}
		}
	case !found:
		s.reportLostChange(ctx, s.history.trusted)
		s.history.needsReload = true
	case !s.history.needsReload:
		s.markVerified(began)
	}
}

// repeatFailedCheck reports a restore that a failed check missed.
func (s *Syncer) repeatFailedCheck(ctx context.Context) {
	for len(s.unchecked) > 0 {
		switch found, err := hasCheckpoint(ctx, s.cfg.Registry, s.unchecked[0]); {
		case found, errors.Is(err, errTooManyAuditEntries):
			s.unchecked = s.unchecked[1:]
		case err != nil:
			return
		default:
			s.reportLostChange(ctx, s.unchecked[0])
		}
	}
}

func (s *Syncer) reportLostChange(ctx context.Context, lost checkpoint) {
	s.cfg.Logger.WarnContext(ctx, "the registry lost a change that this server had loaded, so the store was restored; run 'warifu restore mark' unless the servers have set a mark",
		slog.Int64("revision", int64(s.rows.Revision())), slog.Int64("missing", int64(lost.revision)))
	s.recordRestore(lost)
}

// loadAfter reloads all changes since the checkpoint, because the last Load may have skipped some.
// Suppose the checkpoint is at revision 10, and writes to rows that are not cached, such as jobs,
// raised the revision to 12. A registry restored to 10 can reuse 11 for an API key, which a Load of
// the changes after 12 misses.
func (s *Syncer) loadAfter(ctx context.Context, since checkpoint) error {
	if s.history.loadedSince <= since.revision {
		return nil // the last Load covered this range
	}
	c, err := load(ctx, s.cfg.Registry, since.revision)
	if err != nil {
		return fmt.Errorf("load changes after revision %d: %w", since.revision, err)
	}
	if c.Full {
		s.announceReset(ctx, since.revision > 0, c.Revision)
	}
	s.publish(ctx, &c)
	return nil
}

// checkpointPagesMax limits the search among audit entries with one timestamp. There can be many
// while store time is frozen after a clock jump.
const checkpointPagesMax = 16

var errTooManyAuditEntries = errors.New("too many audit entries share one timestamp to search them")

// hasCheckpoint searches the audit log for the checkpoint's change. Every change to a tenant,
// consumer or API key is audited, and entries are never deleted.
func hasCheckpoint(ctx context.Context, r registry.Registry, want checkpoint) (bool, error) {
	if want.revision == 0 {
		return true, nil
	}
	q := registry.AuditQuery{Scope: registry.Platform(), From: want.at, Until: want.at + 1, Limit: registry.PageMax}
	for range checkpointPagesMax {
		page, err := r.Audit(ctx, q)
		if err != nil {
			return false, fmt.Errorf("search the audit log for a change: %w", err)
		}
		for i := range page.Entries {
			if e := &page.Entries[i]; e.Change == want.change && e.Revision == want.revision {
				return true, nil
			}
		}
		if q.Cursor = page.Cursor; len(q.Cursor) == 0 {
			return false, nil
		}
	}
	return false, errTooManyAuditEntries
}
