package main

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

// recoveryDelay is how long after its lease a charge may still appear. Use minutes in production.
const recoveryDelay = 2 * time.Second

// runWorker reads one order ID per line, and answers each with ACK, NACK or PARK.
func runWorker(ctx context.Context, api *providerAPI) error {
	client, err := warifu.New("") // reads WARIFU_URL and WARIFU_API_KEY
	if err != nil {
		return err
	}
	health, err := serveHealth(ctx, &api.watchdog)
	if err != nil {
		return errors.Join(err, client.Close())
	}
	var handlers sync.WaitGroup
	deliveries := bufio.NewScanner(os.Stdin)
	for deliveries.Scan() {
		event := warifu.Event{Consumer: "payments", ID: deliveries.Text()}
		handlers.Go(func() {
			ctx, done := api.watchdog.watch(ctx)
			defer done()
			result, err := client.Do(ctx, event, api.checkout, warifu.WithStepRecovery("charge", recoveryDelay, api.findCharge))
			if err != nil && !errors.Is(err, warifu.ErrInProgress) {
				fmt.Fprintf(os.Stderr, "  %s: %v\n", event.ID, err)
			}
			fmt.Println(event.ID, warifu.DispositionOf(result, err).Kind)
		})
	}
	handlers.Wait()
	return errors.Join(deliveries.Err(), client.Close(), health.Close())
}

// serveHealth serves the liveness probe on HEALTH_ADDRESS, and prints its URL.
func serveHealth(ctx context.Context, check http.Handler) (*http.Server, error) {
	var lc net.ListenConfig
	listener, err := lc.Listen(ctx, "tcp", cmp.Or(os.Getenv("HEALTH_ADDRESS"), "127.0.0.1:8081"))
	if err != nil {
		return nil, err
	}
	server := &http.Server{Handler: check, ReadHeaderTimeout: 5 * time.Second}
	go func() { _ = server.Serve(listener) }() // a failure shows in the probe
	fmt.Printf("http://%s/healthz HEALTH\n", listener.Addr())
	return server, nil
}

// providerAPI is the client of the warehouse, the payment provider and the mail service.
type providerAPI struct {
	url      string
	watchdog watchdog
}

func (api *providerAPI) checkout(ctx context.Context, g warifu.Grant) (none warifu.Completion, err error) {
	if _, err := warifu.Step(ctx, "reserve", api.post("/reservations/"+g.EventID)); err != nil {
		return none, err
	}
	cents, err := api.call(ctx, http.MethodGet, "/prices/"+g.EventID) // a read needs no step
	if err != nil {
		return none, warifu.Retryable(err)
	}
	receipt, err := warifu.Step(ctx, "charge", api.post("/charges/"+g.EventID+"?cents="+cents), warifu.Hold())
	if err != nil {
		return none, err
	}
	_, err = warifu.Step(ctx, "mail", api.post("/mails/"+g.EventID+"?receipt="+receipt))
	return warifu.Completion{Body: []byte(receipt)}, err
}

// post returns a step's function. It never marks an error as Retryable, because a failed request may still have had its effect.
func (api *providerAPI) post(path string) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) { return api.call(ctx, http.MethodPost, path) }
}

// findCharge reports "not found" only for a successful, empty search. A 404 could come from a proxy.
func (api *providerAPI) findCharge(ctx context.Context, d warifu.Doubt) (string, bool, error) {
	receipt, err := api.call(ctx, http.MethodGet, "/charges/"+d.EventID)
	return receipt, receipt != "", err
}

func (api *providerAPI) call(ctx context.Context, method, path string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, method, api.url+path, http.NoBody)
	if err != nil {
		return "", err
	}
	req.Header.Set("Idempotency-Key", warifu.StepKey(ctx))
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer func() { _ = res.Body.Close() }()
	if res.StatusCode != http.StatusOK {
		return "", fmt.Errorf("the provider answered %s", res.Status)
	}
	body, err := io.ReadAll(res.Body)
	return string(body), err
}
