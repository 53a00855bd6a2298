package daemon

import (
	"context"
	"errors"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/retention/webhook"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/server/interceptor"
	quotas "github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// openLeaseMonitor creates the monitor that marks claims as in doubt when their leases expire, and
// the webhook dispatcher if one is configured.
func (d *daemon) openLeaseMonitor(comps *components, store *stores.Store, owner string) error {
	c := doubt.Config{
		Store: comps.store, Registry: store.Registry, Owner: owner, Clock: d.sys.Now, Pause: backoff.Sleep, Logger: d.log,
		Hash:     func(eventID string) string { return interceptor.EventHash(d.hashKey, eventID) },
		EventIDs: d.config.WebhookEventIDs,
		Tracker:  comps.doubts,
		TenantName: func(id claim.TenantID) string {
			for t := range comps.directory.Table().Tenants() {
				if t.ID == id {
					return t.Name
				}
			}
			return ""
		},
		OnPut: func(id claim.TenantID, n int64) { comps.quotas.Note(id, quotas.Delta{InDoubt: n}) },
	}
	sender, err := d.config.Webhook(d.sys)
	if err != nil {
		return exit.With(exit.Usage, err)
	}
	if sender != nil {
		comps.sender.Store(sender)
		send := func(ctx context.Context, m webhook.Message) error { return comps.sender.Load().Send(ctx, m) }
		if comps.webhooks, err = webhook.NewCourier(webhook.CourierConfig{Send: send, Pause: backoff.Sleep, Logger: d.log}); err != nil {
			return err
		}
		c.Courier = comps.webhooks
		d.log.Info("webhook notifications for in-doubt claims are enabled", "host", sender.Host())
	}
	comps.leaseMonitor, err = doubt.New(c)
	return err
}

// openNotifier creates the job that delivers claims in doubt to the tenants' own webhooks.
func (d *daemon) openNotifier(comps *components, store *stores.Store, owner string) {
	comps.admin.Webhooks = doubt.Network{Allow: d.config.TenantWebhookHosts()}
	comps.notifier = doubt.NewNotifier(doubt.NotifierConfig{
		Store: comps.store, Registry: store.Registry, Network: comps.admin.Webhooks, Owner: owner, Clock: d.sys.Now, Pause: backoff.Sleep, Logger: d.log,
		Opener: comps.admin.WebhookCipher,
		Receivers: func() (all []doubt.Receiver) {
			for t := range comps.directory.Table().Tenants() {
				if t.Webhook != nil && t.State != registry.TenantDeleting {
					all = append(all, doubt.Receiver{Tenant: t.ID, Name: t.Name, Webhook: *t.Webhook})
				}
			}
			return all
		},
	})
}

func (t *telemetry) registerLeaseMonitor(comps *components) error {
	m := comps.leaseMonitor
	errs := []error{
		t.counter("warifu_in_doubt_put_total", "Claims that this process marked as in doubt because a lease expired under HOLD or on the last allowed attempt.", func() int64 { return m.Counters().Put }),
		t.counter("warifu_in_doubt_looked_total", "Leases that the lease monitor of this process checked.", func() int64 { return m.Counters().Looked }),
		t.counter("warifu_in_doubt_failures_total", "Failed scans and writes of the lease monitor.", func() int64 { return m.Counters().Failures }),
		t.counter("warifu_in_doubt_untold_total", "In-doubt claims for which no webhook notification was delivered.", func() int64 { return m.Counters().Untold }),
		t.gauge("warifu_in_doubt_lag_seconds", "Longest time since a lease expired under HOLD without its claim being marked as in doubt.", func() float64 { return m.Counters().Lag.Seconds() }),
		t.gauge("warifu_in_doubt_shards", "Shards whose leases this process watches.", func() float64 { return float64(m.Counters().Shards) }),
		t.gauge("warifu_in_doubt_clock_suspect", "1 while the lease monitor is suspended because the store's clock jumped.", func() float64 {
			if m.Counters().ClockSuspect {
				return 1
			}
			return 0
		}),
	}
	if c := comps.webhooks; c != nil {
		errs = append(
			errs,
			t.counter("warifu_webhook_delivered_total", "Webhook messages that the receiver accepted.", func() int64 { return c.Counters().Delivered }),
			t.counter("warifu_webhook_given_up_total", "Webhook messages dropped after the last retry.", func() int64 { return c.Counters().GivenUp }),
			t.counter("warifu_webhook_failures_total", "Failed webhook delivery attempts.", func() int64 { return c.Counters().Failures }),
			t.gauge("warifu_webhook_waiting", "Webhook messages queued for delivery.", func() float64 { return float64(c.Counters().Waiting) }),
		)
	}
	return errors.Join(errs...)
}
