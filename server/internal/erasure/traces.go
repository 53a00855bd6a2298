package erasure

import (
	"context"
	"errors"
	"fmt"

	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/server/internal/auditredact"
	"github.com/warifu/warifu/server/internal/claimadmin"
	"github.com/warifu/warifu/server/settle"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// pagesMax limits the pages of findings or jobs that one pass reads.
const pagesMax = 1000

// callAuditPagesMax limits the pages of the audit log that the first pass reads, so that the call
// meets its deadline. The job reads them all.
const callAuditPagesMax = 40

// event is the subject of an erasure, and the parameters of its job.
type event struct {
	Tenant   claim.TenantID `json:"tenant"`
	Consumer string         `json:"consumer"`
	EventID  string         `json:"event_id"`
	Fence    claim.Fence    `json:"fence"` // 0 if there was no record
	// References are the event's idempotency keys, which audit entries may quote.
	References []string `json:"references,omitempty"`
}

func (e *event) key() claim.Key {
	return claim.Key{Tenant: e.Tenant, Consumer: e.Consumer, EventID: e.EventID}
}

// audited returns what to remove from the audit log.
func (e *event) audited(until claim.Time) *auditredact.Event {
	return &auditredact.Event{Consumer: e.Consumer, ID: e.EventID, References: e.References, Until: until}
}

// auditEntry identifies the event by its fencing token, because the entry outlives the erasure.
func (e *event) auditEntry(action string) registry.AuditEntry {
	return registry.AuditEntry{
		Tenant: e.Tenant, Actor: "warifu", Action: action, Target: e.Consumer, Before: fmt.Appendf(nil, `{"fence":"%d"}`, e.Fence),
	}
}

// eraseTraces deletes what names the event outside its record and the audit log. The event may have
// run again, so it spares what happened after the given time or under a later fencing token.
func (s *Service) eraseTraces(ctx context.Context, e *event, until claim.Time) error {
	key := e.key()
	erased := func(fence claim.Fence) bool { return until == claim.Never || fence <= e.Fence }
	s.cfg.Repeats.Erase(&key, until)
	return errors.Join(
		s.cfg.Deliveries.Erase(ctx, key, until),
		claimadmin.EraseAssignment(ctx, s.cfg.Registry, &key, erased),
		doubt.Withdraw(ctx, s.cfg.Registry, func(k claim.Key, fence claim.Fence) bool { return k == key && erased(fence) }),
		s.redactFindings(ctx, e, until),
	)
}

// hasTraces reports whether eraseTraces would find anything. It looks in the same places, with
// conditions that erase nothing.
func (s *Service) hasTraces(ctx context.Context, e *event) (found bool, err error) {
	key := e.key()
	logged, err := s.cfg.Deliveries.Find(ctx, e.Tenant, e.EventID, e.Consumer, e.Consumer)
	if err != nil || len(logged.Entries) > 0 {
		return err == nil, err
	}
	err = errors.Join(
		claimadmin.EraseAssignment(ctx, s.cfg.Registry, &key, func(claim.Fence) bool { found = true; return false }),
		doubt.Withdraw(ctx, s.cfg.Registry, func(k claim.Key, _ claim.Fence) bool { found = found || k == key; return false }),
		s.eachRedaction(ctx, e, claim.Never, func(registry.Write[registry.Finding]) error { found = true; return nil }),
	)
	return found, err
}

func (s *Service) redactFindings(ctx context.Context, e *event, until claim.Time) error {
	return s.eachRedaction(ctx, e, until, func(write registry.Write[registry.Finding]) error {
		return s.apply(ctx, registry.Change{Findings: []registry.Write[registry.Finding]{write}, Audit: []registry.AuditEntry{e.auditEntry(action + ".finding")}})
	})
}

// eachRedaction passes to the callback the writes that would remove the event from findings.
func (s *Service) eachRedaction(ctx context.Context, e *event, until claim.Time, visit func(registry.Write[registry.Finding]) error) error {
	// The platform holds the findings of a tenant that the configuration file defines.
	return errors.Join(s.eachRedactionIn(ctx, registry.Of(e.Tenant), e, until, visit), s.eachRedactionIn(ctx, registry.Installation(), e, until, visit))
}

func (s *Service) eachRedactionIn(ctx context.Context, scope registry.Scope, e *event, until claim.Time, visit func(registry.Write[registry.Finding]) error) error {
	q := registry.FindingQuery{Scope: scope, Limit: registry.PageMax}
	for range pagesMax {
		page, err := s.cfg.Registry.Findings(ctx, q)
		if err != nil {
			return fmt.Errorf("list findings: %w", err)
		}
		for i := range page.Findings {
			write, needed := settle.Redact(page.Findings[i], e.key(), until)
			if !needed {
				continue
			}
			if err := visit(write); err != nil {
				return fmt.Errorf("redact a finding: %w", err)
			}
		}
		if q.Cursor = page.Cursor; q.Cursor == nil {
			return nil
		}
	}
	return errors.New("the tenant has too many findings to search")
}
