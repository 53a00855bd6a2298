package main

import (
	"context"
	"fmt"
	"log/slog"

	"golang.org/x/sync/errgroup"

	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/shared/version"
	"github.com/warifu/warifu/sdk/go/sqltx"
)

// run publishes events until ctx is done. It waits out outages of the database and the broker.
func run(ctx context.Context, cfg *config, log *slog.Logger) error {
	pool, err := newPool(ctx, cfg.databaseURL)
	if err != nil {
		return fmt.Errorf("%w: database: %w", errConfig, err)
	}
	defer pool.Close()
	publisher, err := newPublisher(ctx, cfg.brokerURL, log)
	if err != nil {
		return fmt.Errorf("%w: broker: %w", errConfig, err)
	}
	defer publisher.close()

	cfg.relay.DB, cfg.relay.Publisher, cfg.relay.Logger = sqltx.Postgres(pool), publisher, log
	relay, err := outbox.NewRelay(cfg.relay)
	if err == nil && !cfg.rotated { // a new password may reach the file before the database
		err = checkOutbox(ctx, cfg.relay.Outbox, cfg.relay.DB)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", errConfig, err)
	}

	group, ctx := errgroup.WithContext(ctx)
	if cfg.metricsAddress != "" {
		group.Go(func() error {
			return serveMetrics(ctx, cfg.metricsAddress, &collector{relay, cfg.relay.Outbox, cfg.relay.DB})
		})
	}
	for range cfg.workers {
		group.Go(func() error { return relay.Run(ctx) })
	}
	log.Info("relay started", "workers", cfg.workers, "version", version.Binary(buildVersion))
	err = group.Wait()
	log.Info("relay stopped", "sent", relay.Stats().Sent, "parked", relay.Stats().Parked)
	return err
}
