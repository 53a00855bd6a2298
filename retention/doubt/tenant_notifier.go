package doubt

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/warifu/warifu/retention/leasejob"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

const (
	notifierLease = "tenant-webhooks"
	// notifierLeaseTTL is how long deliveries stop after a crash of the server that makes them.
	notifierLeaseTTL = 15 * time.Second
	// NotifierPeriodDefault is the default of NotifierConfig.Period.
	NotifierPeriodDefault = 2 * time.Second
)

// NotifierStore is the part of storage.Store that a Notifier uses.
type NotifierStore interface {
	List(ctx context.Context, l storage.List) (storage.Page, error)
	Get(ctx context.Context, keys []claim.Key) ([]storage.Found, error)
}

// NotifierRegistry is the part of registry.Registry that a Notifier uses.
type NotifierRegistry interface {
	leasejob.Registry
	NoteReader
	PutNote(ctx context.Context, name string, doc []byte, ttl time.Duration) error
}

// NotifierConfig configures a Notifier. Only Network, Opener, Period and Logger are optional.
type NotifierConfig struct {
	Store    NotifierStore
	Registry NotifierRegistry
	// Receivers returns the tenants that have a webhook.
	Receivers func() []Receiver
	Network   Network
	// Opener decrypts the receivers' webhooks. It is nil without encryption at rest.
	Opener WebhookOpener
	// Owner identifies this process in leases and must be unique.
	Owner string
	Clock func() time.Time
	// Pause waits, or returns the context's error.
	Pause func(context.Context, time.Duration) error
	// Period is the shortest delay between two searches of a tenant's claims.
	Period time.Duration
	Logger *slog.Logger
}

// Notifier delivers each tenant's claims in doubt to that tenant's webhook, at least once. Every
// server runs one, and a lease decides which of them delivers. Each tenant has its own goroutines
// and connections, so no receiver can delay another.
type Notifier struct{ cfg NotifierConfig }

// NewNotifier returns a Notifier and starts nothing.
func NewNotifier(cfg NotifierConfig) *Notifier {
	cfg.Period = cmp.Or(cfg.Period, NotifierPeriodDefault)
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Notifier{cfg}
}

// Run delivers until ctx is done. It uses neither the store nor the registry while no tenant has a
// webhook.
func (n *Notifier) Run(ctx context.Context) error {
	lease := leasejob.ShardLease(n.cfg.Registry, notifierLease, n.cfg.Owner)
	lease.TTL = notifierLeaseTTL
	running := feeds{}
	err := leasejob.Run(ctx, n.cfg.Pause, func(ctx context.Context) (time.Duration, error) {
		receivers := n.cfg.Receivers()
		if len(receivers) > 0 {
			// If the registry is unavailable, no feed starts. Those that run go on, since a second
			// server could only repeat messages.
			if state, err := lease.Acquire(ctx); state.Held {
				running.keepOnly(receivers)
				running.start(ctx, &n.cfg, receivers)
			} else if err == nil {
				receivers = nil
			}
		}
		running.keepOnly(receivers)
		return n.cfg.Period, nil
	})
	if len(running) > 0 {
		running.keepOnly(nil)
		if err := lease.Release(ctx); err != nil {
			n.cfg.Logger.WarnContext(ctx, "another server takes over the tenants' webhooks when the lease expires", "error", err)
		}
	}
	return err
}

// feeds holds this server's running feeds by tenant.
type feeds map[claim.TenantID]*runningFeed

type runningFeed struct {
	*feed
	cancel  context.CancelFunc
	done    sync.WaitGroup
	stopped bool
}

// keepOnly stops the feeds whose receiver has changed or is not listed. A stopped feed of a listed
// tenant stays in the map, so that its successor knows what it delivered.
func (fs feeds) keepOnly(receivers []Receiver) {
	wanted := make(map[claim.TenantID]Receiver, len(receivers))
	for i := range receivers {
		wanted[receivers[i].Tenant] = receivers[i]
	}
	for id, f := range fs { // cancel all first, so that they save their progress in parallel
		if wanted[id] != f.receiver {
			f.cancel()
		}
	}
	for id, f := range fs {
		if wanted[id] != f.receiver {
			f.done.Wait()
			f.stopped = true
		}
		if wanted[id].Webhook.ID != f.receiver.Webhook.ID {
			delete(fs, id)
		}
	}
}

// start starts a feed for each receiver that has no running one.
func (fs feeds) start(ctx context.Context, cfg *NotifierConfig, receivers []Receiver) {
	for i := range receivers {
		r := &receivers[i]
		f := fs[r.Tenant]
		if f == nil {
			f = &runningFeed{feed: &feed{cfg: cfg}}
			fs[r.Tenant] = f
		} else if !f.stopped {
			continue
		}
		var feedCtx context.Context
		feedCtx, f.cancel = context.WithCancel(ctx)
		f.receiver, f.stopped = *r, false
		f.done.Go(func() { f.run(feedCtx) })
	}
}
