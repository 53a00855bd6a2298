package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"time"
	"uuid"

	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/cmd/warifu/internal/workers"
	"github.com/warifu/warifu/internal/uptime"
	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/retention/webhook"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/journal"
	quotas "github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/settle"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/sealed"
)

// components holds the components around the claim service: the tenant and key cache, quotas,
// encryption, the fail-open journal and the background monitors.
type components struct {
	directory    *tenant.Directory
	syncer       *tenant.Syncer
	uptime       *uptime.Tracker
	quotas       *quotas.Quotas
	usageScan    *quotas.Census
	losses       *lossReporter
	leaseMonitor *doubt.Monitor
	doubts       *doubt.Tracker
	notifier     *doubt.Notifier
	webhooks     *webhook.Courier // nil without a webhook
	journal      *journal.Journal // nil if the journal is off
	reconciler   *settle.Settler  // nil if the journal is off
	ring         *sealed.Ring     // nil if encryption is off
	store        storage.Store    // wrapped in the encryption layer
	backupLock   io.Closer        // locks backup_dir; nil if backups are off
	admin        *server.Platform
	sender       atomic.Pointer[webhook.Sender] // replaced by a reload
}

// openComponents creates the components without starting them. Until the syncer first reads the
// registry, the tenant cache holds only the tenants of the configuration file.
func (d *daemon) openComponents(store *stores.Store, configured *tenant.Table) (*components, error) {
	up := uptime.New(store.Registry, d.log)
	store.Store = up.Wrap(store.Store)
	comps := &components{directory: tenant.NewDirectory(configured), uptime: up, store: store.Store}
	owner := "server-" + uuid.New().String()
	err := errors.Join(d.openEncryption(comps, store), d.openSyncer(comps, store, configured), d.openQuotas(comps, store, owner))
	if err != nil {
		return nil, err
	}
	d.openDoubtTracker(comps, store, owner)
	if err := d.openLeaseMonitor(comps, store, owner); err != nil {
		return nil, err
	}
	comps.losses = &lossReporter{store: store.Database, alertOnly: d.config.OnHistoryLoss == config.HistoryLossAlert, syncer: comps.syncer, log: d.log}
	comps.admin = &server.Platform{
		Registry: tenant.NewReader(store.Registry), Refresh: comps.syncer.Refresh, Owner: owner, Name: system.HostName(), Pause: backoff.Sleep, Reserved: maxTenantID(configured),
		Configured:  func(name string) bool { _, ok := configured.Tenant(name); return ok },
		SweepPeriod: d.config.SweepPeriod, Activity: store.Activity, Consumers: store.Consumers, Eraser: store.Eraser,
	}
	if comps.ring != nil {
		comps.admin.DataKeys, comps.admin.WebhookCipher = comps.ring, comps.ring
	}
	if store.Embedded != nil {
		comps.admin.SoleServer, comps.admin.CompactTenants = true, store.Embedded.CompactTenants
	}
	d.openNotifier(comps, store, owner)
	err = d.openBackups(comps, store)
	if err == nil {
		err = d.openJournal(comps, store, configured)
	}
	if err != nil {
		return nil, errors.Join(err, comps.close())
	}
	return comps, nil
}

func (d *daemon) openSyncer(comps *components, store *stores.Store, configured *tenant.Table) (err error) {
	comps.syncer, err = tenant.NewSyncer(tenant.SyncConfig{
		Registry: store.Registry, Directory: comps.directory, Configured: configured, Clock: d.sys.Now, Logger: d.log, AgeMax: d.config.DirectoryMaxAge,
		StoreUpFor: comps.uptime.UpFor,
		OnChange: func(c *registry.Changes) {
			if comps.ring != nil {
				comps.ring.Update(*c)
			}
		},
	})
	return err
}

func (d *daemon) openQuotas(comps *components, store *stores.Store, owner string) (err error) {
	start := d.sys.Now()
	comps.quotas, err = quotas.New(quotas.Config{Monotonic: func() time.Duration { return d.sys.Now().Sub(start) }})
	if err != nil {
		return err
	}
	defaults := d.config.Quotas()
	comps.usageScan, err = quotas.NewCensus(quotas.CensusConfig{
		Quotas: comps.quotas, Registry: store.Registry, Store: store.Store, Owner: owner, Logger: d.log,
		Tenants: func() (all []quotas.Tenant) {
			for t := range comps.directory.Table().Tenants() {
				if t.State != registry.TenantDeleting && t.State != registry.TenantDeleted {
					all = append(all, quotas.Tenant{ID: t.ID, Limits: defaults.Resolve(t.Limits)})
				}
			}
			return all
		},
	})
	return err
}

func (c *components) close() error {
	var errs []error
	if c.journal != nil {
		if err := c.journal.Close(); err != nil {
			errs = append(errs, fmt.Errorf("close the journal: %w", err))
		}
	}
	if c.backupLock != nil {
		if err := c.backupLock.Close(); err != nil {
			errs = append(errs, fmt.Errorf("close the backup directory: %w", err))
		}
	}
	return errors.Join(errs...)
}

func (c *components) start(loop *workers.Group) {
	loop.Start("uptime", c.uptime.Run)
	loop.Start("directory", c.syncer.Run)
	loop.Start("lease monitor", c.leaseMonitor.Run)
	if c.losses.store != nil {
		loop.Start("failover monitor", c.losses.run)
	}
	if c.losses.receipt != nil {
		loop.Start("receipt", c.losses.receipt.run)
	}
	if c.webhooks != nil {
		loop.Start("webhook", c.webhooks.Run)
	}
	loop.Start("tenant webhooks", c.notifier.Run)
	loop.Start("claims in doubt", c.afterTenantsLoad(c.doubts.Run))
	loop.Start("census", c.afterTenantsLoad(c.usageScan.Run))
	if c.reconciler != nil {
		loop.Start("journal", c.afterTenantsLoad(c.reconciler.Run))
	}
}

// afterTenantsLoad delays a background loop until the tenants and their policies are loaded.
func (c *components) afterTenantsLoad(run func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		for c.syncer.Ready() != nil {
			if err := backoff.Sleep(ctx, tenantsPollInterval); err != nil {
				return err
			}
		}
		return run(ctx)
	}
}

const tenantsPollInterval = 100 * time.Millisecond

func maxTenantID(t *tenant.Table) (id claim.TenantID) {
	for c := range t.Tenants() {
		id = max(id, c.ID)
	}
	return id
}
