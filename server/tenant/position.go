package tenant

import (
	"context"
	"errors"
	"fmt"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// version identifies a state of the registry. A restore or a failover rewinds the revision, and
// later changes reuse it. They reuse the commit time too while store time stands still.
type version struct {
	revision    registry.Revision
	at          claim.Time
	lastAudited registry.ID
}

func versionOf(c *registry.Changes) version {
	return version{revision: c.Revision, at: c.At, lastAudited: c.LastAudited}
}

// position is the version of the registry that a cache holds, and where its next Load starts.
type position struct {
	version
	// newest is the latest change to a cached row. Loads start from there, because later revisions
	// belong to jobs and findings, and a restored registry may have reused them for other rows.
	newest checkpoint
}

// checkpoint identifies an audited change. While its audit entry exists, so do all earlier changes.
type checkpoint struct {
	revision registry.Revision // 0 for the empty history
	change   registry.ID
	at       claim.Time
}

// load calls r.Load, and returns the position of a cache that has merged the result.
func (p position) load(ctx context.Context, r registry.Registry, since registry.Revision) (registry.Changes, position, error) {
	c, err := r.Load(ctx, since)
	if err != nil || since == p.newest.revision && versionOf(&c) == p.version {
		return c, p, err
	}
	p.version = versionOf(&c)
	if c.Full {
		p.newest = checkpoint{}
	}
	p.include(&c)
	if !c.Full || p.newest.revision == p.revision {
		return c, p, nil
	}
	// A full Load omits deletions, so a restore that undid only those would go unnoticed.
	deletions, err := r.Load(ctx, max(p.newest.revision, 1))
	if versionOf(&deletions) == p.version { // otherwise the next Load has them
		p.include(&deletions)
	}
	return c, p, err
}

func (p *position) include(c *registry.Changes) {
	note := func(h *registry.Head) {
		if h.Revision > p.newest.revision {
			p.newest = checkpoint{revision: h.Revision, change: h.Change, at: h.Updated}
		}
	}
	for i := range c.Tenants {
		note(&c.Tenants[i].Head)
	}
	for i := range c.Consumers {
		note(&c.Consumers[i].Head)
	}
	for i := range c.Keys {
		note(&c.Keys[i].Head)
	}
	for i := range c.Unreadable {
		note(&c.Unreadable[i].Head)
	}
}

// continues reports whether p is in the same history as an earlier position.
func (p position) continues(ctx context.Context, r registry.Registry, earlier position) (bool, error) {
	if p.revision <= earlier.revision {
		return p == earlier, nil
	}
	return hasCheckpoint(ctx, r, earlier.newest)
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
