package pebble

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"sync/atomic"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// A name must not both have records and be an alias, which would hide them. A rename first publishes
// the alias in changedAliases, and then looks for records. An insert checks changedAliases under
// Store.mu, which that search takes too. So either the insert sees the alias, or the rename the record.

// changedAliases has the names that became or ceased to be aliases since Open. The server loads its
// cache after Open, so it cannot be wrong about any other name. Store.registryLock guards writes.
type changedAliases struct {
	targets  atomic.Pointer[aliasTargets]
	searched func() // lets a test pause a rename between its search and its commit
}

// aliasTargets maps a name to the consumer that has its records. It is never modified once published.
type aliasTargets map[consumerName]string

type consumerName struct {
	tenant claim.TenantID
	name   string
}

// outdated reports whether the request's key has another consumer than its name now stands for.
func (a *changedAliases) outdated(r *claim.Request) bool {
	targets := a.targets.Load()
	if targets == nil || r.Basis == nil {
		return false
	}
	stored, changed := (*targets)[consumerName{r.Key.Tenant, r.Basis.Consumer}]
	return changed && stored != r.Key.Consumer
}

// publish applies the changes, and returns a function that undoes them.
func (a *changedAliases) publish(changes []registry.AliasChange) (undo func()) {
	before := a.targets.Load()
	if len(changes) > 0 {
		after := aliasTargets{}
		if before != nil {
			maps.Copy(after, *before)
		}
		for _, c := range changes {
			after[consumerName{c.Tenant, c.Name}] = cmp.Or(c.AliasOf, c.Name)
		}
		a.targets.Store(&after)
	}
	return func() { a.targets.Store(before) }
}

// checkNewAliases returns registry.ErrHasRecords if a name that becomes an alias has records.
func (s registryStore) checkNewAliases(ctx context.Context, changes []registry.AliasChange) error {
	for _, c := range changes {
		if c.AliasOf == "" {
			continue
		}
		lower, upper, err := listBounds(storage.List{Tenant: c.Tenant, Consumer: c.Name})
		if err != nil {
			return err
		}
		v, err := s.view(ctx, lower, upper)
		if err != nil {
			return s.wrapError("look for records", err)
		}
		used := v.next()
		if err := v.close(); err != nil {
			return s.wrapError("look for records", err)
		}
		if used {
			return errors.Join(s.waitDurable(ctx, s.latestCommit(nil)), registry.ErrHasRecords)
		}
		if pause := s.recentWrites.aliases.searched; pause != nil {
			pause()
		}
	}
	return nil
}
