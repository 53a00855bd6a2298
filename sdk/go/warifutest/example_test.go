package warifutest_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// An event is delivered twice, and the response to its first completion is lost.
func Example() {
	t := newExample() // in a test, use its *testing.T
	defer t.end()

	srv := warifutest.NewServer(t)
	client := srv.Client()
	lost := srv.LoseReplies(1, warifutest.CallComplete)

	shipped := 0
	ship := func(context.Context, warifu.Grant) (warifu.Completion, error) {
		shipped++
		return warifu.Completion{Body: []byte("parcel 7")}, nil
	}
	for range 2 {
		r, err := client.Do(context.Background(), warifu.Event{Consumer: "shipping", ID: "order-42"}, ship)
		fmt.Printf("%s: applied %t, replayed %t, error %v\n", r.Body, r.Applied, r.Replayed, err)
	}
	fmt.Println("shipped:", shipped, "replies lost:", lost.Hits(), "completions sent:", srv.Requests(warifutest.CallComplete))
	// Output:
	// parcel 7: applied true, replayed false, error <nil>
	// parcel 7: applied false, replayed true, error <nil>
	// shipped: 1 replies lost: 1 completions sent: 2
}

// A worker stalls until its lease expires. Another worker takes over with a larger
// fencing token, and the server rejects the first worker's completion.
func ExampleClock_Advance() {
	t := newExample()
	defer t.end()
	srv := warifutest.NewServer(t)
	event := warifu.Event{Consumer: "shipping", ID: "order-42"}

	stalled, _ := srv.Client().Claim(context.Background(), event)
	srv.Clock.Advance(31 * time.Second) // the lease was 30 s
	successor, _ := srv.Client().Claim(context.Background(), event)

	fmt.Println(successor.Decision, successor.Grant.Takeover, successor.Grant.Fence > stalled.Grant.Fence)
	err := srv.Client().Complete(context.Background(), stalled.Grant, warifu.Completion{})
	fmt.Println("too late:", errors.Is(err, warifu.ErrStale))
	// Output:
	// GRANTED LEASE_LAPSED true
	// too late: true
}

// During a store outage, one consumer fails open and the other fails closed.
func ExampleServer_StoreOutage() {
	t := newExample()
	defer t.end()
	srv := warifutest.NewServer(t)
	srv.Consumer("mailing", warifutest.Policy{FailOpen: true})
	client := srv.Client(warifu.WithRetry(warifu.RetryPolicy{Tries: 1})) // skip retries

	outage := srv.StoreOutage()
	open, err := client.Claim(context.Background(), warifu.Event{Consumer: "mailing", ID: "1"})
	fmt.Println(open.Decision, err)
	_, err = client.Claim(context.Background(), warifu.Event{Consumer: "billing", ID: "1"})
	fmt.Println("closed:", errors.Is(err, warifu.ErrUnavailable))
	outage.End()
	closed, err := client.Claim(context.Background(), warifu.Event{Consumer: "billing", ID: "1"})
	fmt.Println(closed.Decision, err)
	// Output:
	// UNPROTECTED <nil>
	// closed: true
	// GRANTED <nil>
}

// An event is in doubt, and an operator resolves it as completed.
func ExampleServer_ResolveDone() {
	t := newExample()
	defer t.end()
	srv := warifutest.NewServer(t)
	srv.Consumer("billing", warifutest.Policy{Hold: true})
	client, event := srv.Client(), warifu.Event{Consumer: "billing", ID: "invoice-9"}

	_, _ = client.Claim(context.Background(), event) // the worker then crashes
	srv.Clock.Advance(time.Minute)
	_, err := client.Do(context.Background(), event, nil)
	fmt.Println("in doubt:", errors.Is(err, warifu.ErrInDoubt))

	srv.ResolveDone("billing", "invoice-9", warifu.Completion{Body: []byte("paid")})
	r, err := client.Do(context.Background(), event, nil)
	fmt.Println(string(r.Body), r.Accepted, err)
	// Output:
	// in doubt: true
	// paid true <nil>
}
