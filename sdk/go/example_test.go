package warifu_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

// A message is delivered twice, but its handler runs once.
func Example() {
	client, err := warifu.New("") // reads WARIFU_URL and WARIFU_API_KEY
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = client.Close() }()

	deliver := func(id string) {
		result, err := client.Do(context.Background(),
			warifu.Event{Consumer: "inventory", ID: id},
			func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
				left, err := takeFromStock(ctx, 3, g.Fence)
				return warifu.Completion{Body: fmt.Appendf(nil, "%d left", left)}, err
			})
		switch action := warifu.DispositionOf(result, err); action.Kind {
		case warifu.ActionAck: // completed or permanently rejected, now or earlier
			fmt.Printf("ack: %s, replayed %t\n", result.Body, result.Replayed)
		case warifu.ActionDeadLetter:
			fmt.Println("dead-letter:", err)
		case warifu.ActionNack, warifu.ActionPark, warifu.ActionKeep:
			fmt.Println("nack for", action.Delay, "because", err)
		}
	}
	deliver("order-1042") // ack: 97 left, replayed false
	deliver("order-1042") // ack: 97 left, replayed true
}

// The error that a handler returns determines what happens to the event.
func ExampleHandler() {
	errSoldOut := errors.New("sold out today")
	_ = warifu.Handler(func(ctx context.Context, g warifu.Grant) (warifu.Completion, error) {
		left, err := takeFromStock(ctx, 3, g.Fence)
		switch {
		case errors.Is(err, errSoldOut): // no side effects, and a retry may succeed
			return warifu.Completion{}, warifu.Retryable(err)
		case left < 0: // a permanent failure, replayed to duplicates
			return warifu.Completion{}, warifu.Reject(warifu.Completion{Body: []byte("no such item")})
		}
		return warifu.Completion{}, err // after any other error, the outcome is unknown
	})
}

// Use Claim and Complete directly when the work does not fit in one handler call.
func ExampleClient_Claim() {
	client, err := warifu.New("http://127.0.0.1:8080", warifu.WithAPIKey("wf_dev_…"), warifu.WithTimeout(time.Second))
	if err != nil {
		fmt.Println(err) // the key above is a placeholder
		return
	}
	ctx := context.Background()
	claim, err := client.Claim(ctx, warifu.Event{Consumer: "billing", ID: "invoice-7"}, warifu.WithLease(5*time.Minute))
	if err != nil {
		log.Fatal(err) // no decision: do not process the event
	}
	if claim.Decision == warifu.Granted {
		if err := client.Complete(ctx, claim.Grant, warifu.Completion{Body: []byte("paid")}); err != nil {
			log.Fatal(err)
		}
	}
	// Output:
	// warifu: new client: API key must be printable ASCII without spaces
}

func takeFromStock(context.Context, int, int64) (int, error) { return 97, nil }
