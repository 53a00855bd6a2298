package auditredact

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// conflictsMax bounds how often a page is read because another erasure has changed it.
const conflictsMax = 10

// Log is one tenant's audit log. It has no index by event, so each method reads it, newest first.
type Log struct {
	Registry registry.Registry
	Tenant   claim.TenantID
	// PagesMax makes the methods ignore older entries. 0 selects the whole log.
	PagesMax int
}

// Find reports whether an entry is about one of the events, and adds the references that it finds to
// them. Call it before Redact, which can then remove those from other entries too.
func (l Log) Find(ctx context.Context, events ...*Event) (found bool, err error) {
	err = l.each(ctx, func(e *registry.AuditEntry) error {
		for _, ev := range events {
			_, held := ev.redact(e, e.Doc)
			found = found || len(held.ids) > 0
			for _, reference := range held.references {
				ev.AddReference(reference)
			}
		}
		return nil
	})
	return found, err
}

// Redact removes the events. It may be repeated, and run on several servers at once.
func (l Log) Redact(ctx context.Context, events ...*Event) error {
	return l.each(ctx, func(e *registry.AuditEntry) error {
		doc := e.Doc
		for _, ev := range events {
			doc, _ = ev.redact(e, doc)
		}
		if bytes.Equal(doc, e.Doc) {
			return nil
		}
		swapped, err := l.Registry.SwapAudit(ctx, e, doc)
		if err == nil && !swapped {
			err = registry.ErrConflict
		}
		return err
	})
}

// RedactAll removes every event from the entries about it.
func (l Log) RedactAll(ctx context.Context) error {
	return l.Redact(ctx, &Event{Until: claim.Never, every: true})
}

// each visits the tenant's entries. The platform holds the findings of a tenant that the
// configuration file defines, so the entries about those are in the platform's log.
func (l Log) each(ctx context.Context, visit func(*registry.AuditEntry) error) error {
	if err := l.eachIn(ctx, registry.Of(l.Tenant), visit); err != nil {
		return err
	}
	return l.eachIn(ctx, registry.Installation(), func(e *registry.AuditEntry) error {
		if findingTenant(e) != l.Tenant {
			return nil
		}
		return visit(e)
	})
}

// findingTenant returns the tenant that the details of an entry's finding name, or 0.
func findingTenant(e *registry.AuditEntry) claim.TenantID {
	var finding struct {
		Details string `json:"details"`
	}
	var details struct {
		Tenant claim.TenantID `json:"tenant_id"`
	}
	if json.Unmarshal(e.After, &finding) != nil || json.Unmarshal([]byte(finding.Details), &details) != nil {
		return 0
	}
	return details.Tenant
}

// eachIn visits a scope's entries. After registry.ErrConflict, it reads the page again.
func (l Log) eachIn(ctx context.Context, scope registry.Scope, visit func(*registry.AuditEntry) error) error {
	q := registry.AuditQuery{Scope: scope, Limit: registry.PageMax}
	for pages, conflicts := 0, 0; l.PagesMax == 0 || pages < l.PagesMax; {
		page, err := l.Registry.Audit(ctx, q)
		for i := 0; err == nil && i < len(page.Entries); i++ {
			err = visit(&page.Entries[i])
		}
		switch {
		case errors.Is(err, registry.ErrConflict) && conflicts < conflictsMax:
			conflicts++
		case err != nil:
			return fmt.Errorf("redact the audit log: %w", err)
		case page.Cursor == nil:
			return nil
		default:
			q.Cursor, pages, conflicts = page.Cursor, pages+1, 0
		}
	}
	return nil
}
