// Package demo generates the traffic of `warifu dev --demo`. It simulates the
// services of a small shop, and uses only the server's public API.
package demo

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/warifu/warifu/cmd/warifu/internal/client"
)

// Config selects the server that receives the traffic.
type Config struct {
	URL      string
	AdminKey string // a tenant key with the scopes claim, read and admin:tenant
	KeyDir   string // stores the demo's API keys between runs
	Logger   *slog.Logger
}

// Demo is a prepared simulation.
type Demo struct {
	config Config
	http   *http.Client

	inventory, payments, shipping service
	typo                          *service // uses a misspelled consumer name; nil if that name is declared or rejected
	operator                      *connect.Client
	firstOrder                    int // the order number of the first scenario

	lastWarning atomic.Int64 // when a failure was last logged, in Unix seconds
}

// Example is an event whose history is worth looking up.
type Example struct{ EventID, Description string }

const (
	callTimeout  = 10 * time.Second
	warnInterval = time.Minute
)

// Prepare declares the demo's consumers and API keys if they are missing, and
// chooses unused event IDs for the examples. The caller must call Close.
func Prepare(ctx context.Context, c Config) (*Demo, error) {
	d := &Demo{config: c, http: &http.Client{
		Timeout: callTimeout, Transport: &http.Transport{MaxIdleConnsPerHost: ordersMax}, CheckRedirect: client.NoRedirect,
	}}
	if err := d.setUp(ctx); err != nil {
		d.Close()
		return nil, fmt.Errorf("prepare the demo: %w", err)
	}
	return d, nil
}

// Examples lists the events that Run creates in its first seconds.
func (d *Demo) Examples() []Example {
	examples := make([]Example, len(scenarios))
	for i, s := range scenarios {
		examples[i] = Example{EventID: orderID(d.firstOrder + i), Description: s.description}
	}
	return examples
}

// Run sends traffic until ctx is cancelled. Failed calls are logged and do not stop it.
func (d *Demo) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	for i, s := range scenarios {
		running.Go(func() { d.report(ctx, s.play(d, ctx, newOrder(orderID(d.firstOrder+i)))) })
	}
	d.sendOrders(ctx)
}

// Close releases idle connections, which could delay the server's shutdown.
func (d *Demo) Close() { d.http.CloseIdleConnections() }

// report logs at most one failure per warnInterval. Failures are expected after a
// user revokes a demo key or changes a policy.
func (d *Demo) report(ctx context.Context, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	now, last := time.Now().Unix(), d.lastWarning.Load()
	if now-last >= int64(warnInterval/time.Second) && d.lastWarning.CompareAndSwap(last, now) {
		d.config.Logger.Warn("demo traffic failed", "error", err)
	}
}

func (d *Demo) connect(key string) *connect.Client {
	return client.Authorized(d.http, d.config.URL, key)
}
