package warifu_test

import (
	"context"
	"errors"
	"fmt"

	warifu "github.com/warifu/warifu/sdk/go"
)

// SoldOutError is a permanent business failure.
type SoldOutError struct {
	Item string `json:"item"`
}

func (e *SoldOutError) Error() string { return e.Item + " is sold out" }

type receipt struct {
	Left int `json:"left"`
}

func ExampleDoJSON() {
	client, err := warifu.New("http://127.0.0.1:8080", warifu.WithAPIKey("wf_dev_example"))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer func() { _ = client.Close() }()
	order := warifu.Event{Consumer: "inventory", ID: "order-1042"}
	receipt, result, err := warifu.DoJSON(context.Background(), client, order,
		func(ctx context.Context, g warifu.Grant) (receipt, error) {
			left, err := takeFromStock(ctx, 3, g.Fence)
			if left < 0 {
				return receipt{}, &SoldOutError{Item: "crisps"}
			}
			return receipt{Left: left}, err
		},
		warifu.WithRejections(warifu.Rejection[*SoldOutError]("sold-out")))
	var soldOut *SoldOutError
	switch action := warifu.DispositionOf(result, err); {
	case errors.As(err, &soldOut): // also returned for every duplicate
		fmt.Println(action.Kind, "sold out:", soldOut.Item)
	case err == nil:
		fmt.Println(action.Kind, receipt.Left, "left")
	default:
		fmt.Println(action.Kind, "in", action.Delay, "because", err)
	}
}

// Map each action to the matching call of your broker's client.
func ExampleDispositionOf() {
	for _, err := range []error{warifu.ErrRejected, errors.New("the handler failed")} {
		action := warifu.DispositionOf(warifu.Result{Accepted: errors.Is(err, warifu.ErrRejected)}, err)
		switch action.Kind {
		case warifu.ActionAck:
			fmt.Println("ack")
		case warifu.ActionDeadLetter:
			fmt.Println("dead-letter")
		case warifu.ActionPark, warifu.ActionNack, warifu.ActionKeep:
			fmt.Println(action.Kind, action.Delay >= warifu.NackDelayMin)
		}
	}
	// Output:
	// ack
	// NACK true
}
