package admincmd

import (
	"context"
	"fmt"
	"slices"
	"uuid"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/internal/settingrisk"
	"github.com/warifu/warifu/storage/registry"
)

// declaredGroup is a group binding in the YAML file that `warifu apply` reads.
type declaredGroup struct {
	Name   string   `yaml:"name"`
	Scopes []string `yaml:"scopes"`
}

// checkGroups validates the groups and converts their scopes to lower case in place.
func checkGroups(errPrefix string, all []declaredGroup) (errs []error) {
	if len(all) > registry.GroupBindingsMax {
		errs = append(errs, fmt.Errorf("%sgroups: a tenant can have at most %d", errPrefix, registry.GroupBindingsMax))
	}
	seen := map[string]bool{}
	for i, g := range all {
		if err := checkName(g.Name, seen); err != nil {
			errs = append(errs, fmt.Errorf("%sgroups[%d]: %w", errPrefix, i, err))
		} else if !registry.ValidGroup(g.Name) {
			errs = append(errs, fmt.Errorf("%sgroups[%d]: name %q must be at most %d bytes of printable text, without spaces at either end",
				errPrefix, i, g.Name, registry.GroupBytesMax))
		}
		if foldScopes(g.Scopes); !validTenantScopes(g.Scopes) {
			errs = append(errs, fmt.Errorf("%sgroup %q: scopes must be one or more of %s", errPrefix, g.Name, tenantScopes))
		}
	}
	return errs
}

// compareGroups returns the steps that make a tenant's group bindings match the file.
func (a *applier) compareGroups(ctx context.Context, tenantName string, exists bool, wanted []declaredGroup, prune bool) (steps []*step, err error) {
	var stored []*warifuv1.GroupBinding
	if exists {
		stored, err = groupBindings(ctx, &a.client, a.groupAPI, tenantName)
		if err != nil {
			return nil, err
		}
	}
	for _, g := range wanted {
		old := bindingOf(stored, g.Name)
		s := &step{Action: stepCreate, Tenant: tenantName, Group: g.Name, changeID: uuid.New().String(), version: old.GetVersion()}
		if s.Fields = appendIfChanged(nil, "scopes", output.OrDash(scopeText(old.GetScopes())), scopeText(g.Scopes)); s.Fields == nil {
			continue
		}
		if old != nil {
			s.Action = stepUpdate
		}
		s.warnings = settingrisk.GroupBinding(old, &warifuv1.GroupBinding{Scopes: g.Scopes})
		setRequest(a, s, a.groupAPI.PutGroupBinding, &warifuv1.PutGroupBindingRequest{Tenant: tenantName, Group: g.Name, Scopes: g.Scopes})
		steps = append(steps, s)
	}
	for _, b := range stored {
		switch s := a.unbindStep(tenantName, b); {
		case slices.ContainsFunc(wanted, func(g declaredGroup) bool { return g.Name == b.GetGroup() }):
		case prune:
			steps = append(steps, s)
		default:
			output.Row(a.sys.Stderr, s.name()+" is not in the file and still has access; pass --prune to unbind it")
		}
	}
	return steps, nil
}

func (a *applier) unbindStep(tenantName string, b *warifuv1.GroupBinding) *step {
	s := &step{Action: stepDelete, Tenant: tenantName, Group: b.GetGroup(), changeID: uuid.New().String(), version: b.GetVersion(), warnings: []string{unbindWarning}}
	setRequest(a, s, a.groupAPI.DeleteGroupBinding, &warifuv1.DeleteGroupBindingRequest{Tenant: tenantName, Group: b.GetGroup()})
	return s
}

// addGroups adds the group bindings to an export.
func (e *exporter) addGroups(ctx context.Context, d *declaration) error {
	lists := map[string]*declaredLists{}
	if d.Tenants == nil {
		lists[e.client.Tenant()] = &d.declaredLists
	}
	for i := range d.Tenants {
		lists[d.Tenants[i].Name] = &d.Tenants[i].declaredLists
	}
	for name, list := range lists {
		found, err := groupBindings(ctx, &e.client, e.groupAPI, name)
		if err != nil {
			return err
		}
		list.Groups = make([]declaredGroup, len(found))
		for i, b := range found {
			list.Groups[i] = declaredGroup{Name: b.GetGroup(), Scopes: b.GetScopes()}
		}
	}
	return nil
}
