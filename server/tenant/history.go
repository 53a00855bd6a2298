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

// witness is a change that has written rows: while its audit entry is there, the
// registry has the history that is known here up to it. The number alone says
// little, since a registry that was restored counts on from the backup's, up to
// and past the numbers that it has given out before.
type witness struct {
	revision registry.Revision // 0: of nothing, which every history has
	change   registry.ID
	at       claim.Time
}

// orLater is whichever change is later: w, or the last one of a row.
func (w witness) orLater(h *registry.Head) witness {
	if h.Revision <= w.revision {
		return w
	}
	return witness{revision: h.Revision, change: h.Change, at: h.Updated}
}

// past is what a Syncer knows of the registry's history. A registry that is
// restored from a backup goes back. Where nothing was changed since, its revision
// says so with the next Load. Where as much was changed again, a Load returns what
// looks like a few changes, and would leave what the backup does not have in force
// for good: keys that nobody can revoke.
type past struct {
	// trusted was there when it was last looked for, at proven, and is the last
	// change that was known then.
	trusted witness
	proven  time.Time
	// doubt: rows have come since, or a Load has failed. Look again.
	doubt bool
	// asked is what the last Load began behind.
	asked registry.Revision
	// lost: it could not be looked for, or is gone. All is to be loaded anew.
	lost bool
}

// trust notes that all that is known was the registry's at began.
func (s *Syncer) trust(began time.Time) {
	s.past = past{trusted: s.rows.newest(), proven: began}
}

// forget has everybody begin anew.
func (s *Syncer) forget(ctx context.Context, back bool, now registry.Revision) {
	if back {
		s.cfg.Logger.WarnContext(ctx, "the registry revision went backwards, so the store was restored; run 'warifu restore mark'",
			slog.Int64("revision", int64(now)), slog.Int64("before", int64(s.rows.Revision())))
		s.restored(s.rows.newest())
	}
	s.cfg.OnChange(&registry.Changes{Full: true})
}

// look finds out, where there is doubt and every now and then, whether the
// registry still has the change that is trusted. It does so after what a Load
// brought is in force, and before any other: what is known then is of one history,
// or everything is loaded anew.
func (s *Syncer) look(ctx context.Context, began time.Time) {
	if !s.past.doubt && began.Sub(s.past.proven) < historyInterval {
		return
	}
	bounded, cancel := context.WithTimeout(ctx, historyTimeout)
	defer cancel()
	there, err := has(bounded, s.cfg.Registry, s.past.trusted)
	if err == nil && there {
		err = s.loadBehind(bounded, s.past.trusted)
	}
	switch {
	case ctx.Err() != nil: // Run ends
	case err != nil:
		s.cfg.Logger.DebugContext(ctx, "cannot check whether the store was restored; reloading all tenants and keys", slog.String("cause", err.Error()))
		s.past.lost = true
	case !there:
		s.cfg.Logger.WarnContext(ctx, "the registry lost a change that this server had loaded, so the store was restored; run 'warifu restore mark'",
			slog.Int64("revision", int64(s.rows.Revision())), slog.Int64("missing", int64(s.past.trusted.revision)))
		s.restored(s.past.trusted)
		s.past.lost = true
	case !s.past.lost:
		s.trust(began)
	}
}

// loadBehind takes what was changed behind a change. Loads ask for more than the
// last revision, and of those that findings and jobs had, behind the last change
// of a row, some may be others now.
func (s *Syncer) loadBehind(ctx context.Context, w witness) error {
	if s.past.asked <= w.revision {
		return nil // by the Load
	}
	c, err := load(ctx, s.cfg.Registry, w.revision)
	if err != nil {
		return fmt.Errorf("load changes after revision %d: %w", w.revision, err)
	}
	if c.Full {
		s.forget(ctx, w.revision > 0, c.Revision)
	}
	s.take(ctx, &c)
	return nil
}

// witnessPagesMax bounds the search for one change among those of the same
// microsecond. A clock that stands still, held after a jump, makes many.
const witnessPagesMax = 16

var errCrowded = errors.New("too many audit entries share one timestamp to search them")

// has reports whether the registry still has the change. All changes of rows are
// audited, and no audit entry goes.
func has(ctx context.Context, r registry.Registry, w witness) (bool, error) {
	if w.revision == 0 {
		return true, nil
	}
	q := registry.AuditQuery{Scope: registry.Platform(), From: w.at, Until: w.at + 1, Limit: registry.PageMax}
	for range witnessPagesMax {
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
	return false, errCrowded
}
