package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/internal/settingrisk"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// bindingTriesMax limits attempts when other changes to the tenant's row get in between.
const bindingTriesMax = 8

var limitGroup = fmt.Sprintf("1-%d bytes of printable text, without spaces at either end", registry.GroupBytesMax)

var (
	errNoBinding = fault.New(warifuv1.Reason_REASON_NOT_FOUND, "the group is not bound to this tenant")
	// Group names belong to the whole organization. A tenant that could bind any of them could put
	// itself in front of another team's members, who might then create keys or enter data there.
	errNewBinding = fault.New(warifuv1.Reason_REASON_PERMISSION_DENIED,
		`binding a new group requires a platform admin key with the "admin:platform" scope; a tenant admin can change or remove a binding`)
	errPrefixBinding = fault.New(warifuv1.Reason_REASON_PERMISSION_DENIED,
		"a binding covers all of a tenant's consumers, but the API key has a consumer prefix")
)

type groupService struct{ *Admin }

// ListGroupBindings returns all of a tenant's bindings.
func (s *groupService) ListGroupBindings(ctx context.Context, m *warifuv1.ListGroupBindingsRequest) (*warifuv1.ListGroupBindingsResponse, error) {
	actor, err := s.bindingCaller(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	res := &warifuv1.ListGroupBindingsResponse{}
	for i := range actor.tenant.GroupBindings {
		res.Bindings = append(res.Bindings, bindingMessage(&actor.tenant.GroupBindings[i]))
	}
	return res, nil
}

// PutGroupBinding binds a group or replaces its scopes.
func (s *groupService) PutGroupBinding(ctx context.Context, m *warifuv1.PutGroupBindingRequest) (*warifuv1.PutGroupBindingResponse, error) {
	if err := cmp.Or(validateChange(m.GetChange(), false), validateBinding(m)); err != nil {
		return nil, err
	}
	scopes := tenant.ScopesOf(m.GetScopes())
	var warnings []string
	b, err := s.changeBinding(ctx, "group.bind", m, func(actor *caller, old *registry.GroupBinding) (*registry.GroupBinding, error) {
		next := &registry.GroupBinding{Group: m.GetGroup(), Scopes: scopes.Names(), ID: registry.NewID(), Updated: claim.FromTime(s.cfg.Clock())}
		warnings = settingrisk.GroupBinding(bindingMessage(old), bindingMessage(next))
		var had tenant.Scope
		others := len(actor.tenant.GroupBindings)
		if old != nil {
			if had, others = tenant.ScopesOf(old.Scopes), others-1; scopes.Has(had) {
				next.ID = old.ID
			}
		}
		if err := checkMayGrant(actor.call.Principal, old == nil, scopes&^had); err != nil {
			return nil, err
		}
		return next, actor.checkCanCreate(others, registry.GroupBindingsMax, "group bindings")
	})
	return &warifuv1.PutGroupBindingResponse{Binding: bindingMessage(b), Warnings: warnings}, err
}

// DeleteGroupBinding ends a group's access.
func (s *groupService) DeleteGroupBinding(ctx context.Context, m *warifuv1.DeleteGroupBindingRequest) (*warifuv1.DeleteGroupBindingResponse, error) {
	if err := validateChange(m.GetChange(), true); err != nil {
		return nil, err
	}
	if !registry.ValidGroup(m.GetGroup()) {
		return nil, fault.Invalid("group", limitGroup)
	}
	_, err := s.changeBinding(ctx, "group.unbind", m, func(*caller, *registry.GroupBinding) (*registry.GroupBinding, error) { return nil, nil })
	return &warifuv1.DeleteGroupBindingResponse{}, err
}

func validateBinding(m *warifuv1.PutGroupBindingRequest) error {
	const limit = "one or more of claim, read, resolve and admin:tenant"
	if !registry.ValidGroup(m.GetGroup()) {
		return fault.Invalid("group", limitGroup)
	}
	if len(m.GetScopes()) == 0 {
		return fault.Invalid("scopes", limit)
	}
	for i, name := range m.GetScopes() {
		if s, ok := tenant.ParseScope(name); !ok || s == tenant.ScopeAdminPlatform {
			return fault.Invalid(fmt.Sprintf("scopes[%d]", i), limit)
		}
	}
	return nil
}

// checkMayGrant returns an error unless p may give a group the added scopes.
func checkMayGrant(p *tenant.Principal, newGroup bool, added tenant.Scope) error {
	held := p.Scopes
	if held.Has(tenant.ScopeAdminPlatform) {
		held |= tenant.ScopeClaim // which no platform admin key can have
	} else if newGroup {
		return errNewBinding
	}
	if missing := added &^ held; missing != 0 {
		return fault.New(warifuv1.Reason_REASON_PERMISSION_DENIED,
			"you can grant only scopes that you have; use an API key that also has "+strings.Join(missing.Names(), " and "))
	}
	return nil
}

func (s *groupService) bindingCaller(ctx context.Context, name string) (*caller, error) {
	actor, err := s.tenantCaller(ctx, name)
	if err == nil && actor.call.Principal.ConsumerPrefix != "" {
		return nil, errPrefixBinding
	}
	return actor, err
}

type bindingRequest interface {
	changeRequest
	GetTenant() string
	GetGroup() string
}

// bindingEdit returns what replaces a binding. Nil stands for no binding.
type bindingEdit func(actor *caller, old *registry.GroupBinding) (*registry.GroupBinding, error)

// changeBinding applies an edit. Bindings share their tenant's row, but the request's version is
// that of one binding, so a conflict on the row alone is retried.
func (s *groupService) changeBinding(ctx context.Context, action string, m bindingRequest, edit bindingEdit) (*registry.GroupBinding, error) {
	for try := 1; ; try++ {
		actor, err := s.bindingCaller(ctx, m.GetTenant())
		if err != nil {
			return nil, err
		}
		old := bindingOf(actor.tenant, m.GetGroup())
		next, err := edit(actor, old)
		if err != nil {
			return nil, err
		}
		row, stale := withBinding(actor.tenant, m.GetGroup(), next), checkBindingVersion(m.GetChange(), old)
		if m.GetChange().GetDryRun() {
			return next, stale
		}
		if stale != nil {
			row.Version = math.MaxInt64 // conflicts, unless the registry recognizes a resend
		}
		err = s.apply(ctx, registry.Change{
			ID: actor.changeID(m), Tenants: []registry.Write[registry.Tenant]{registry.Put(row)},
			Audit: []registry.AuditEntry{actor.auditEntry(action, m.GetGroup(), m.GetChange(), bindingMessage(old), bindingMessage(next))},
		})
		switch conflict := errors.Is(err, registry.ErrConflict) && !errors.Is(err, storage.ErrUnknown); {
		case err == nil && stale != nil:
			return old, nil //nolint:nilerr // a resend, whose first send changed the version
		case err == nil:
			return next, nil
		case conflict && stale != nil:
			return nil, stale
		case !conflict || try == bindingTriesMax:
			return nil, writeFault(err)
		}
	}
}

func checkBindingVersion(c *warifuv1.Change, old *registry.GroupBinding) error {
	switch {
	case old != nil:
		return checkVersion(c, old.Version)
	case c.GetExpectedVersion() != 0:
		return errNoBinding
	}
	return nil
}

func bindingOf(t *registry.Tenant, group string) *registry.GroupBinding {
	if i := slices.IndexFunc(t.GroupBindings, func(b registry.GroupBinding) bool { return b.Group == group }); i >= 0 {
		return &t.GroupBindings[i]
	}
	return nil
}

// withBinding returns a copy of t in which next, unless it is nil, is the group's binding. It sets
// next's version.
func withBinding(t *registry.Tenant, group string, next *registry.GroupBinding) registry.Tenant {
	row := *t
	row.GroupBindings = slices.DeleteFunc(slices.Clone(t.GroupBindings), func(b registry.GroupBinding) bool { return b.Group == group })
	if next != nil {
		next.Version = t.Version + 1
		row.GroupBindings = append(row.GroupBindings, *next)
		slices.SortFunc(row.GroupBindings, func(a, b registry.GroupBinding) int { return cmp.Compare(a.Group, b.Group) })
	}
	return row
}

func bindingMessage(b *registry.GroupBinding) *warifuv1.GroupBinding {
	if b == nil {
		return nil
	}
	return &warifuv1.GroupBinding{Group: b.Group, Scopes: b.Scopes, Version: b.Version, UpdatedAt: optionalTimestamp(b.Updated)}
}
