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

// checkpoint is a change that has written rows: while its audit entry is there, the
// registry has the history that is known here up to it. The number alone says
// little, since a registry that was restored counts on from the backup's, up to
// and past the numbers that it has given out before.
type checkpoint struct {
	revision registry.Revision // 0: of nothing, which every history has
	change   registry.ID
	at       claim.Time
}

// orLater is whichever change is later: w, or the last one of a row.
func (w checkpoint) orLater(h *registry.Head) checkpoint {
	if h.Revision <= w.revision {
		return w
	}
	return checkpoint{revision: h.Revision, change: h.Change, at: h.Updated}
}

// historyState is what a Syncer knows of the registry's history. A registry that is
// restored from a backup goes back. Where nothing was changed since, its revision
// says so with the next Load. Where as much was changed again, a Load returns what
// looks like a few changes, and would leave what the backup does not have in force
// for good: keys that nobody can revoke.
type historyState struct {
	// trusted was there when it was last looked for, at proven, and is the last
	// change that was known then.
	trusted    checkpoint
	verifiedAt time.Time
	// doubt: rows have come since, or a Load has failed. Look again.
	needsCheck bool
	// loadedSince is what the last Load began behind.
	loadedSince registry.Revision
	// lost: it could not be looked for, or is gone. All is to be loaded anew.
	needsReload bool
}

// markVerified notes that all that is known was the registry's at began.
func (s *Syncer) markVerified(began time.Time) {
	s.history = historyState{trusted: s.rows.newest(), verifiedAt: began}
}

// announceReset has everybody begin anew.
func (s *Syncer) announceReset(ctx context.Context, wentBack bool, now registry.Revision) {
	if wentBack {
		s.cfg.Logger.WarnContext(ctx, "the registry revision went backwards, so the store was restored; run 'warifu restore mark'",
			slog.Int64("revision", int64(now)), slog.Int64("before", int64(s.rows.Revision())))
		s.recordRestore(s.rows.newest())
	}
	s.cfg.OnChange(&registry.Changes{Full: true})
}

// verifyHistory finds out, where there is doubt and every now and then, whether the
// registry still has the change that is trusted. It does so after what a Load
// brought is in force, and before any other: what is known then is of one history,
// or everything is loaded anew.
func (s *Syncer) verifyHistory(ctx context.Context, began time.Time) {
	if !s.history.needsCheck && began.Sub(s.history.verifiedAt) < historyInterval {
		return
	}
	bounded, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	found, err := hasCheckpoint(bounded, s.cfg.Registry, s.history.trusted)
	if err == nil && found {
		err = s.loadAfter(bounded, s.history.trusted)
	}
	switch {
	case ctx.Err() != nil: // Run ends
	case err != nil:
		s.cfg.Logger.DebugContext(ctx, "cannot check whether the store was restored; reloading all tenants and keys", slog.String("cause", err.Error()))
		s.history.needsReload = true
	case !found:
		s.cfg.Logger.WarnContext(ctx, "the registry lost a change that this server had loaded, so the store was restored; run 'warifu restore mark'",
			slog.Int64("revision", int64(s.rows.Revision())), slog.Int64("missing", int64(s.history.trusted.revision)))
		s.recordRestore(s.history.trusted)
		s.history.needsReload = true
	case !s.history.needsReload:
		s.markVerified(began)
	}
}

// loadAfter takes what was changed behind a change. Loads ask for more than the
// last revision, and of those that findings and jobs had, behind the last change
// of a row, some may be others now.
func (s *Syncer) loadAfter(ctx context.Context, w checkpoint) error {
	if s.history.loadedSince <= w.revision {
		return nil // by the Load
	}
	c, err := load(ctx, s.cfg.Registry, w.revision)
	if err != nil {
		return fmt.Errorf("load changes after revision %d: %w", w.revision, err)
	}
	if c.Full {
		s.announceReset(ctx, w.revision > 0, c.Revision)
	}
	s.publish(ctx, &c)
	return nil
}

// checkpointPagesMax bounds the search for one change among those of the same
// microsecond. A clock that stands still, held after a jump, makes many.
const checkpointPagesMax = 16

var errTooManyAuditEntries = errors.New("too many audit entries share one timestamp to search them")

// hasCheckpoint reports whether the registry still has the change. All changes of rows are
// audited, and no audit entry goes.
func hasCheckpoint(ctx context.Context, r registry.Registry, w checkpoint) (bool, error) {
	if w.revision == 0 {
		return true, nil
	}
	q := registry.AuditQuery{Scope: registry.Platform(), From: w.at, Until: w.at + 1, Limit: registry.PageMax}
	for range checkpointPagesMax {
		page, err := r.Audit(ctx, q)
		if err != nil {
			return false, fmt.Errorf("search the audit log for a change: %w", err)
		}
		for i := range page.Entries {
			if e := &page.Entries[i]; e.Change == w.change && e.Revision == w.revision {
				return true, nil
			}
		}
		if q.Cursor = page.Cursor; len(q.Cursor) == 0 {
			return false, nil
		}
	}
	return false, errTooManyAuditEntries
}
