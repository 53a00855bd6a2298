package storecmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

const (
	adminKeyFile = "admin.key"
	initActor    = "warifu init"
	initReason   = "new installation"
)

// createKeys stores the keys and the tenant in one change. It writes the files first, so that a
// crash cannot leave a store whose only admin key is lost.
func (i *installer) createKeys(ctx context.Context, reg registry.Registry) error {
	all, err := reg.Load(ctx, 0)
	if err != nil {
		return err
	}
	if activePlatformKey(all.Keys, claim.FromTime(i.sys.Now())) != nil || len(all.Tenants) > 0 {
		return i.checkInstalled(&all)
	}
	var change registry.Change
	var files []string
	addKey := func(file string, row registry.Key) error {
		text, key := tenant.NewKey("live")
		row.ID, row.Secret = key.ID, registry.Hash(key.SecretSHA256)
		change.Keys = append(change.Keys, registry.Put(row))
		change.Audit = append(change.Audit, keyAuditEntry(&row, initActor, initReason))
		err := system.WriteSecretFile(i.path(file), text)
		if errors.Is(err, fs.ErrExist) {
			return exit.With(exit.Conflict, fmt.Errorf(
				"%s has a key that this store lacks; pass another --dir, or delete the file if an interrupted run left it", i.path(file)))
		}
		if err == nil {
			files = append(files, i.path(file))
		}
		return err
	}
	err = addKey(adminKeyFile, registry.Key{Scopes: []string{"admin:platform", "admin:tenant", "read", "resolve"}, Note: "admin"})
	if err == nil && i.tenant != "" {
		id := all.LastTenant + 1
		change.Tenants = append(change.Tenants, registry.Put(registry.Tenant{ID: id, Name: i.tenant, State: registry.TenantActive}))
		change.Audit = append(change.Audit,
			registry.AuditEntry{Tenant: id, Actor: initActor, Action: "tenant.create", Target: i.tenant, Reason: initReason})
		err = addKey(i.tenant+".key", registry.Key{Tenant: id, Scopes: []string{"claim", "read"}, Note: "workers"})
	}
	if err == nil {
		err = applyChange(ctx, reg, change)
	}
	if err != nil && !errors.Is(err, storage.ErrUnknown) {
		for _, file := range files {
			err = errors.Join(err, os.Remove(file))
		}
	}
	return err
}

// checkInstalled accepts a store that the same command has set up before.
func (i *installer) checkInstalled(all *registry.Changes) error {
	text, _ := system.ReadSecretFile(i.path(adminKeyFile)) // a missing file matches no key
	id, _, _ := tenant.ParseKey(text)
	if !slices.ContainsFunc(all.Keys, func(k registry.Key) bool { return k.ID == id && !k.Deleted }) {
		return exit.With(exit.Conflict, fmt.Errorf(
			"the store is already set up, and %s is not its key; if its admin key is lost, run 'warifu keys bootstrap --force'", i.path(adminKeyFile)))
	}
	if i.tenant != "" && !slices.ContainsFunc(all.Tenants, func(t registry.Tenant) bool { return t.Name == i.tenant }) {
		return exit.With(exit.Conflict, fmt.Errorf("the store is already set up; add %s with 'warifu tenants create' or 'warifu apply'", i.tenant))
	}
	return nil
}
