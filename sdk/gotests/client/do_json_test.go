package warifu_test

import (
	"context"
	"errors"
	"testing"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

type soldOutError struct{ Item string }

func (e *soldOutError) Error() string { return e.Item + " is sold out" }

type receipt struct{ Left int }

func TestDoJSONReplaysValuesAndTypedRejectionsFromTheRealServer(t *testing.T) {
	t.Parallel()
	client := warifutest.NewServer(t).Client()
	kinds := warifu.WithRejections(warifu.Rejection[*soldOutError]("sold-out"))
	for _, replayed := range []bool{false, true} {
		got, result, err := warifu.DoJSON(t.Context(), client, warifu.Event{Consumer: "inventory", ID: "order-1"},
			func(context.Context, warifu.Grant) (receipt, error) { return receipt{Left: 97}, nil }, kinds)
		if err != nil || got.Left != 97 || result.Replayed != replayed || warifu.DispositionOf(result, err).Kind != warifu.ActionAck {
			t.Errorf("value: DoJSON = %+v, %+v, %v; want 97 left, an ack and replayed = %t", got, result, err, replayed)
		}
		_, result, err = warifu.DoJSON(t.Context(), client, warifu.Event{Consumer: "inventory", ID: "order-2"},
			func(context.Context, warifu.Grant) (receipt, error) { return receipt{}, &soldOutError{Item: "crisps"} }, kinds)
		soldOut, ok := errors.AsType[*soldOutError](err)
		if !ok || soldOut.Item != "crisps" || result.Replayed != replayed || !result.Accepted {
			t.Errorf("rejection: DoJSON = %+v, %v; want an accepted soldOutError and replayed = %t", result, err, replayed)
		}
		unencodable, result, err := warifu.DoJSON(t.Context(), client, warifu.Event{Consumer: "inventory", ID: "order-3"},
			func(context.Context, warifu.Grant) (any, error) { return func() {}, nil })
		if !errors.Is(err, warifu.ErrNoResult) || result.Replayed != replayed || !result.Accepted || (unencodable == nil) != replayed {
			t.Errorf("unencodable value: DoJSON = %v, %+v, %v; want ErrNoResult, accepted, with the value only the first time", unencodable, result, err)
		}
	}
}
