package warifutest_test

import (
	"context"
	"errors"
	"testing"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

func TestOperatorContinuesAnEventWhoseStepIsInDoubt(t *testing.T) {
	t.Parallel()
	for want, decide := range map[string]func(*warifutest.Server){
		"found by hand": func(s *warifutest.Server) { s.ResolveStep("checkout", "order", "charge", "found by hand") },
		"charged again": func(s *warifutest.Server) { s.RetryStep("checkout", "order", "charge") },
	} {
		server := warifutest.NewServer(t)
		deliver := func(chargeErr error) (receipt string, err error) {
			_, err = server.Client().Do(t.Context(), warifu.Event{Consumer: "checkout", ID: "order"}, func(ctx context.Context, _ warifu.Grant) (_ warifu.Completion, err error) {
				receipt, err = warifu.Step(ctx, "charge", func(context.Context) (string, error) { return "charged again", chargeErr }, warifu.Hold())
				return warifu.Completion{}, err
			})
			return receipt, err
		}
		if _, err := deliver(errors.New("timeout")); !errors.Is(err, warifu.ErrInDoubt) {
			t.Fatalf("first delivery: %v, want ErrInDoubt", err)
		}
		server.Clock.Advance(time.Minute)
		decide(server)
		if got, err := deliver(nil); err != nil || got != want {
			t.Errorf("second delivery = %q, %v, want %q", got, err, want)
		}
	}
}
