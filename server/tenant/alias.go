package tenant

import (
	"fmt"
	"slices"
	"strings"
)

// AliasesMax bounds the aliases of one consumer.
const AliasesMax = 16

// StoredName returns the name under which a consumer's records are stored. That is the name itself,
// unless it is an alias.
func (t *Tenant) StoredName(name string) string {
	if stored, ok := t.storedNames.Lookup(name); ok {
		return stored
	}
	return name
}

// RemovedAlias returns the stored name that a removed alias stood for.
func (t *Tenant) RemovedAlias(alias string) (stored string, removed bool) {
	return t.removedAliases.Lookup(alias)
}

// HasAliases reports whether any of the tenant's consumers has an alias.
func (t *Tenant) HasAliases() bool { return t.storedNames.Len() > 0 }

// addAlias and removeAlias copy the list of aliases, because an earlier table may share it.
func (t *Tenant) addAlias(alias, stored string) {
	t.storedNames.Set(alias, stored)
	t.aliases.Set(stored, append(slices.Clip(t.aliases.Get(stored)), alias))
}

func (t *Tenant) removeAlias(alias string) {
	t.removedAliases.Delete(alias)
	stored, ok := t.storedNames.Lookup(alias)
	if !ok {
		return
	}
	t.storedNames.Delete(alias)
	if rest := slices.DeleteFunc(slices.Clone(t.aliases.Get(stored)), func(name string) bool { return name == alias }); len(rest) > 0 {
		t.aliases.Set(stored, rest)
	} else {
		t.aliases.Delete(stored)
	}
}

// addConfiguredAliases must run after all consumers of the configuration file have been added.
func (t *Tenant) addConfiguredAliases(c *ConsumerConfig) (errs []error) {
	if len(c.Aliases) > AliasesMax {
		return []error{fmt.Errorf("has more than %d aliases", AliasesMax)}
	}
	for _, alias := range c.Aliases {
		_, declared := t.consumers.Lookup(alias)
		switch {
		case !ValidConsumer(alias):
			errs = append(errs, fmt.Errorf("alias %q: %w", alias, errConsumerName))
		case declared || t.StoredName(alias) != alias:
			errs = append(errs, fmt.Errorf("alias %q is already the name of a consumer", alias))
		default:
			t.addAlias(alias, c.Name)
		}
	}
	return errs
}

// Consumer reports whether the key may access the named consumer. If not, callers deny permission.
// Any of the consumer's names may have the key's prefix.
func (p *Principal) Consumer(name string) bool {
	if p.hasPrefix(name) {
		return true
	}
	if p.Tenant == nil {
		return false
	}
	stored := p.Tenant.StoredName(name)
	return p.hasPrefix(stored) || slices.ContainsFunc(p.Tenant.aliases.Get(stored), p.hasPrefix)
}

func (p *Principal) hasPrefix(name string) bool { return strings.HasPrefix(name, p.ConsumerPrefix) }

// Accessible completes a page of sorted consumer names, which was read from max(from,
// ConsumerPrefix). It drops the names without the key's prefix, adds the consumers that only an
// alias makes accessible, and returns at most limit names.
func (p *Principal) Accessible(names []string, from string, limit int) []string {
	names = slices.DeleteFunc(names, func(name string) bool { return !p.hasPrefix(name) })
	if p.Tenant != nil {
		for stored := range p.Tenant.aliases.Keys() {
			if stored >= from && !p.hasPrefix(stored) && p.Consumer(stored) {
				names = append(names, stored)
			}
		}
	}
	slices.Sort(names)
	return names[:min(len(names), limit)]
}
