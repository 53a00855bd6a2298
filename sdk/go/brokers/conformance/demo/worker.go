package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/nats-io/nats.go"
	natsjs "github.com/nats-io/nats.go/jetstream"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/brokers/jetstream"
	"github.com/warifu/warifu/sdk/go/consumer"
)

// work is the demo's worker process, which consumes orders from JetStream. For each order, it
// appends the event ID to a ledger file, where a repeated effect shows as a repeated line.
func work(ctx context.Context, url, path string) error {
	ledger, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600) //nolint:gosec // the path comes from the demo's parent process
	if err != nil {
		return err
	}
	client, err := warifu.New("")
	if err != nil {
		return err
	}
	conn, err := nats.Connect(url, nats.MaxReconnects(-1))
	if err != nil {
		return err
	}
	js, err := natsjs.New(conn)
	if err != nil {
		return err
	}
	return consumer.Run(ctx, consumer.Config{
		Name: "inventory", ParkDelay: time.Second,
		Broker: jetstream.New(js, jetstream.Config{Stream: "ORDERS", Consumer: "inventory"}),
		ID:     consumer.JSONField("/id"),
		Handler: consumer.Service(client, func(_ context.Context, _ *consumer.Message, g warifu.Grant) (warifu.Completion, error) {
			_, err := fmt.Fprintln(ledger, g.EventID)
			time.Sleep(200 * time.Millisecond) // lets the demo kill this worker between an effect and its completion
			return warifu.Completion{}, err
		}),
	})
}
