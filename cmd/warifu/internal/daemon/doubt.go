package daemon

import (
	"crypto/rand"
	"errors"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/retention/doubt"
	"github.com/warifu/warifu/retention/webhook"
	"github.com/warifu/warifu/sdk/go/backoff"
	"github.com/warifu/warifu/server/interceptor"
	quotas "github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/storage/claim"
)

// openDoubt prepares the lease monitor, and the webhook where there is one.
func (d *daemon) openDoubt(p *platform, store *stores.Store, owner string) error {
	hashKey, err := d.config.EventHashKey()
	if err != nil {
		return exit.With(exit.Usage, err)
	}
	if len(hashKey) == 0 {
		hashKey = []byte(rand.Text())
	}
	c := doubt.Config{
		Store: p.store, Registry: store.Registry, Owner: owner, Clock: d.sys.Now, Pause: backoff.Sleep, Logger: d.log,
		Hash:     func(eventID string) string { return interceptor.EventHash(hashKey, eventID) },
		EventIDs: d.config.WebhookEventIDs,
		TenantName: func(id claim.TenantID) string {
			for t := range p.directory.Table().Tenants() {
				if t.ID == id {
					return t.Name
				}
			}
			return ""
		},
		OnPut: func(id claim.TenantID, n int64) { p.quotas.Note(id, quotas.Delta{InDoubt: n}) },
	}
	sender, err := d.config.Webhook(d.sys)
	if err != nil {
		return exit.With(exit.Usage, err)
	}
	if sender != nil {
		if p.courier, err = webhook.NewCourier(webhook.CourierConfig{Send: sender.Send, Pause: backoff.Sleep, Logger: d.log}); err != nil {
			return err
		}
		c.Courier = p.courier
		d.log.Info("claims that come to be in doubt are told of", "host", sender.Host())
	}
	p.doubt, err = doubt.New(c)
	return err
}

// watchDoubt registers the metrics of the lease monitor and of the webhook.
func (t *telemetry) watchDoubt(p *platform) error {
	m := p.doubt
	faults := []error{
		t.counter("warifu_in_doubt_put_total", "Claims that this process has put in doubt: leases that lapsed under HOLD, or in the last attempt.", func() int64 { return m.Counters().Put }),
		t.counter("warifu_in_doubt_looked_total", "Leases that the lease monitor of this process has looked at.", func() int64 { return m.Counters().Looked }),
		t.counter("warifu_in_doubt_failures_total", "Looks, findings and notes of the lease monitor that failed.", func() int64 { return m.Counters().Failures }),
		t.counter("warifu_in_doubt_untold_total", "Claims in doubt that the webhook was not told of.", func() int64 { return m.Counters().Untold }),
		t.level("warifu_in_doubt_lag_seconds", "For how long, at most, a lease has been over under HOLD and its claim is not put in doubt.", func() float64 { return m.Counters().Lag.Seconds() }),
		t.level("warifu_in_doubt_shards", "Shards whose leases this process watches.", func() float64 { return float64(m.Counters().Shards) }),
		t.level("warifu_in_doubt_clock_suspect", "1: nothing is put in doubt, because the store's clock jumped.", func() float64 {
			if m.Counters().ClockSuspect {
				return 1
			}
			return 0
		}),
	}
	if c := p.courier; c != nil {
		faults = append(
			faults,
			t.counter("warifu_webhook_delivered_total", "Messages that the webhook's receiver took.", func() int64 { return c.Counters().Delivered }),
			t.counter("warifu_webhook_given_up_total", "Messages that were not delivered after all tries.", func() int64 { return c.Counters().GivenUp }),
			t.counter("warifu_webhook_failures_total", "Tries that failed.", func() int64 { return c.Counters().Failures }),
			t.level("warifu_webhook_waiting", "Messages that wait to be delivered.", func() float64 { return float64(c.Counters().Waiting) }),
		)
	}
	return errors.Join(faults...)
}

func (t *telemetry) level(name, help string, read func() float64) error {
	return t.registry.Register(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, read))
}
